//! The protocol's interface to its node, and its messages.

use super::{Electorate, Floor, LeasePace, SiteId, Vote, Voter};
use crate::failover::sickness::ServerHealth;
use crate::ids::{Lsn, NodeId};
use crate::time::{Mono, Wall};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The phase of a term on the home's server. A term passes through them once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Over, or never begun.
    Closed = 0,
    /// Elected, and catching up.
    Prepared = 1,
    /// It takes writes while a majority renews.
    Open = 2,
    /// Only transactions that have begun may still write.
    Draining = 3,
}

/// The lease as a node's own server has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLease {
    /// The highest term that the server has received since it started.
    pub term: u64,
    /// The phase of that term.
    pub phase: Phase,
    /// Does a majority back it now?
    pub has_majority: bool,
}

/// The home server's answer to a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewal {
    /// The phase of the voter's term there.
    pub phase: Phase,
    /// Does a majority back it now?
    pub has_majority: bool,
    /// Has this call replaced the voter's grant? The first of a connection doesn't.
    pub granted: bool,
    /// Does the home's server count the grant? It doesn't until its agent knows the voter as a member.
    pub counts: bool,
}

/// How far a node has the changes of each member, in that member's WAL.
pub type Positions = BTreeMap<NodeId, Lsn>;

/// A request to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeRequest {
    /// Would you vote? Changes nothing.
    Poll,
    /// Vote for me in this term.
    Vote {
        /// The new term.
        term: u64,
        /// The lease that its home has closed for the candidate.
        released: Option<Vote>,
        /// The voters that will keep the lease of the new term valid.
        electorate: Electorate,
    },
    /// Tell me all that a new home must have: your positions including your own, and your sequences.
    Fence,
    /// I have closed this term: stand for election now.
    TakeOver {
        /// The closed term.
        term: u64,
        /// An operator has chosen you, so keep the home even if it prefers another site.
        is_pinned: bool,
    },
    /// Store this, unless you have a greater one.
    Store(Floor),
    /// My `[writes]` setting has changed. Answer as to a fence, and tell me whether a lease of the former setting still has your grant.
    Release,
}

/// A member's answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HomeResponse {
    /// Does the member vote for the caller, or would it? After [`HomeRequest::Release`]: has it ceased to back any lease of the former
    /// setting?
    pub granted: bool,
    /// The term of its vote.
    pub term: u64,
    /// The server is the home in that term, or about to be.
    pub is_home: bool,
    /// No majority backs that term now.
    pub lacks_majority: bool,
    /// It could be the home.
    pub able: bool,
    /// Missing if its server doesn't answer, and in answers to votes.
    pub positions: Option<Positions>,
    /// See [`HomeLeaseHost::spooled`]. After a fence `positions` include these, because an older candidate reads only those.
    pub spooled: Positions,
    /// The server's clock.
    pub clock: Wall,
    /// The values of its sequences, as its server writes them; only after a fence.
    pub sequences: String,
    /// The greatest that it has stored.
    pub floor: Option<Floor>,
    /// See [`Voter::changed_in`].
    pub changed_in: Option<u64>,
    /// The electorate of the term in which the member has last voted.
    pub electorate: Electorate,
    /// The electorates of the member's earlier votes. It keeps them until it has seen the term of its last vote open, because until then an
    /// earlier term may still be the last one that has opened.
    pub earlier_electorates: BTreeSet<Electorate>,
    /// No home has counted this member yet. The present home may not know that the member has joined.
    pub is_newcomer: bool,
}

impl HomeResponse {
    /// How far it has each member's changes, applied or not.
    pub(super) fn received_positions(&self) -> Option<Positions> {
        let mut held = self.positions.clone()?;
        for (author, position) in &self.spooled {
            let known = held.entry(*author).or_default();
            *known = (*position).max(*known);
        }
        Some(held)
    }
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "short-lived, and the large variant is the usual one"
)]
pub enum Reply {
    /// The member answered.
    Answered(HomeResponse),
    /// It has another `[writes]` setting, so it may take writes without the lease.
    OtherMode,
    /// It can't be reached.
    Silent,
}

/// Can applications write to this node, as far as everything but the lease goes?
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Readiness {
    /// Yes.
    Able,
    /// The node is not able now, or doesn't know yet.
    #[default]
    Unable,
    /// It is about to restart or leave.
    Retiring,
}

/// Why the home can't be elected or moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Half of the members or more don't answer, or back another node.
    NoMajority,
    /// Too few servers of this site answer, or back the candidate. The site has had the home, or would get it.
    NoQuorumIn(SiteId),
    /// This member has another `[writes]` setting.
    OtherMode(NodeId),
    /// `[writes]` has changed, and this member may have commits from the time of the former setting that no other node knows of.
    Unfenced(NodeId),
    /// This node isn't ready, or its server fails.
    Unable(NodeId),
    /// This former home has committed without copies, and its server doesn't answer.
    Alone(NodeId),
    /// A node lacks changes that another member has.
    Behind {
        /// The node that lacks the commits.
        node: NodeId,
        /// The author of the commits.
        author: NodeId,
    },
}

/// This node's view of the lease, for `status` and load balancers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HomeLeaseView {
    /// The node that takes writes now.
    pub home: Option<NodeId>,
    /// Why the last election or move failed.
    pub obstacle: Option<Obstacle>,
}

/// One node. Every request ends by itself within about the length of a lease.
#[expect(async_fn_in_trait, reason = "only used with concrete types")]
pub trait HomeLeaseHost {
    /// This node.
    fn me(&self) -> NodeId;
    /// The length of leases.
    fn pace(&self) -> LeasePace;
    /// The monotonic clock.
    fn now(&self) -> Mono;
    /// The clock that stamps commits.
    fn wall(&self) -> Wall;
    /// The members that vote, with this node if it does, in the order in which they become the home.
    fn voters(&self) -> Vec<NodeId>;
    /// Does this voter lack a server? It has no positions, and never has a lease.
    fn is_witness(&self, voter: NodeId) -> bool;
    /// The site of a voter's server.
    fn site_of(&self, voter: NodeId) -> Option<SiteId>;
    /// The site to which this home returns; `None` for the home of the mesh.
    fn preferred_site(&self) -> Option<SiteId>;
    /// Should the home keep writing while its site is cut off, instead of failing over?
    fn is_manual(&self) -> bool;
    /// Does [`super::keep_floors`] decide whether commits wait for their copies?
    fn keeps_floor(&self) -> bool;
    /// Asks the task that maintains the floors to run its next step now.
    fn wake_floor_keeper(&self) {}
    /// Is it worth asking this member? Waiting for a dead one would delay the election.
    fn is_reachable(&self, member: NodeId) -> bool;
    /// The health of a member's server, whatever that member says of itself.
    fn health(&self, member: NodeId) -> ServerHealth;
    /// Has that member been sick lately? The home doesn't return to it then.
    fn is_recovering(&self, member: NodeId) -> bool;
    /// See [`Readiness`].
    fn readiness(&self) -> Readiness;
    /// Reads or changes the voter. A changed vote or floor is on disk when this returns; if that fails, nothing changes.
    fn voter<T>(&self, change: impl FnOnce(&mut Voter) -> T) -> Option<T>;
    /// Publishes what this node knows.
    fn report(&self, change: impl FnOnce(&mut HomeLeaseView));
    /// Waits.
    async fn sleep(&self, time: Duration);
    /// Waits, but not beyond [`HomeLeaseHost::wake`].
    async fn rest(&self, time: Duration);
    /// Ends the current or next [`HomeLeaseHost::rest`].
    fn wake(&self);
    /// Asks another member.
    async fn request(&self, member: NodeId, request: HomeRequest) -> Reply;
    /// Renews on the server of `home`, over one connection for as long as that lasts.
    async fn renew(&self, home: NodeId, term: u64, length: Duration) -> Option<Renewal>;
    /// Tells the local server the voters, and whom its errors name as the home. Returns its lease.
    async fn describe(&self, home: Option<NodeId>) -> Option<ServerLease>;
    /// The lease of the local server.
    async fn lease(&self) -> Option<ServerLease>;
    /// Makes the local server enter a phase for `length`, or without a time limit if that is `None`.
    ///
    /// The server ignores a step back to an earlier phase. A new term gets the electorate of this node's vote.
    async fn enter(&self, term: u64, phase: Phase, length: Option<Duration>)
    -> Option<ServerLease>;
    /// Waits until the transactions that write now have ended.
    async fn await_writers(&self, at_most: Duration);
    /// How long a planned move waits for them.
    fn drain_time(&self) -> Duration;
    /// How far this node has applied the others' changes.
    async fn positions(&self) -> Option<Positions>;
    /// How far it has received them. It applies those without their authors.
    async fn spooled(&self) -> Option<Positions>;
    /// A position behind all commits of this node, which its subscribers will reach, and the values of its sequences.
    async fn fence(&self) -> Option<(Lsn, String)>;
    /// Records the term, so that all commits of former homes that this node lacks become late commits. Then
    /// advances the local sequences to these values, or beyond them.
    async fn begin_term(&self, start: TermStart) -> Option<()>;

    /// Ends the transactions whose locks block this node's streams. Returns whether there were any.
    async fn end_blockers(&self) -> bool {
        false
    }

    /// Are late commits of this home waiting on this node to be replayed?
    async fn has_pending_commits(&self) -> bool {
        false
    }

    /// Refuses this home's load balancers, and gives poolers time to close their connections. The refusal lasts until the result is
    /// dropped.
    async fn turn_balancers_away(&self) -> impl Sized {}

    /// The electorate of a term in which this voter is the home.
    fn electorate_of(&self, voter: NodeId) -> Electorate {
        let site = self.site_of(voter).filter(|_| self.is_manual());
        site.map_or(Electorate::Mesh, Electorate::Site)
    }

    /// Is this voter in the site that the home prefers, if it prefers one?
    fn is_preferred(&self, voter: NodeId) -> bool {
        self.preferred_site()
            .is_none_or(|site| self.site_of(voter) == Some(site))
    }
}

/// What the winner of an election knows of the earlier terms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TermStart {
    /// The values of the members' sequences.
    pub values: Vec<String>,
    /// Do `values` cover all sequence values that were used?
    pub succession: Succession,
    /// How many servers have not reported a position in their own WAL that covers all their commits. `None` if an operator has overruled
    /// the former home, which may still take writes.
    pub missing: Option<usize>,
}

/// How much a new home knows of the sequence values that were used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Succession {
    /// The former home has handed over its exact values.
    Planned,
    /// All members have told theirs. Nodes that were removed, emptied or lost with a former mesh may have gone further.
    Complete,
    /// A node that may have taken writes hasn't answered.
    Incomplete,
}
