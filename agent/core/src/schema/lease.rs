//! The schema lease: at most one node of the mesh changes the schema at a time.
//!
//! A majority of the members gives it. [`voter`] decides what a member grants, [`client`] when a node
//! asks, renews and gives back. Durations count on each node's own clock; no two clocks are compared.
//! Must not know how messages travel, nor how transactions are kept from using the lease.

mod arrival;
pub mod client;
pub mod voter;

#[cfg(test)]
mod tests;

use crate::cluster::record::{JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::ids::{NodeId, Ordinal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// How long a member keeps what it has granted, when it isn't renewed.
pub const GRANT: Duration = Duration::from_secs(10);

/// How long the holder relies on a grant, counted from when it asked for it. The difference is what
/// clocks may drift apart in that time, and what a commit that was checked may take.
pub const HOLD: Duration = Duration::from_secs(7);

/// Above every ordinal.
const AUTHORS: u64 = 100_000;

/// The number of a lease. Each one is above all before it, and its last five digits are the ordinal of
/// its holder: no two nodes ever hold the same one, not even where operators let both sides of a
/// partition go on.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Term(pub u64);

impl Term {
    /// The first one of `holder` after this one.
    #[must_use]
    pub fn next(self, holder: Ordinal) -> Term {
        let round = (self.0 / AUTHORS).saturating_add(1);
        Term(round.saturating_mul(AUTHORS) + u64::from(holder.0))
    }

    /// The ordinal of the term's holder.
    #[must_use]
    pub fn holder(self) -> Ordinal {
        Ordinal(u16::try_from(self.0 % AUTHORS).unwrap_or(0))
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A holder's notice that a transaction is about to commit. The transaction commits only after a majority has stored the notice.
///
/// The greatest announcement covers all earlier ones: their commits precede its commit, or its holder has waited for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Announcement {
    /// The lease's term.
    pub term: Term,
    /// The number of the holder's newest schema change.
    pub change: u64,
    /// Do several transactions use the lease? They may commit in any order, so only its end mark shows that all have arrived.
    pub is_concurrent: bool,
}

/// The operation on the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// Grant a new lease.
    Take,
    /// Let it last longer.
    Keep,
    /// It is given back. `ended`: it was held, and its end mark is written.
    Return {
        /// See above.
        ended: bool,
    },
}

impl RequestKind {
    /// Should waiting nodes retry at once? Not after a failed attempt: two of them would wake each other without a pause.
    #[must_use]
    pub fn ends_lease(self) -> bool {
        self == RequestKind::Return { ended: true }
    }
}

/// A question to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaRequest {
    /// The operation on the lease.
    pub kind: RequestKind,
    /// The lease's term.
    pub term: Term,
    /// The last lease that the asking node held. Of two that wait, the one whose last lease is older
    /// goes first.
    pub last: Term,
    /// The members that it knows, whether it counts them or not.
    pub known: BTreeSet<NodeId>,
    /// Store this with the grant.
    pub announcement: Option<Announcement>,
}

/// Why a member does not grant the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    /// This node has it.
    Held(NodeId),
    /// This node waits for it as well, and goes first.
    Waits(NodeId),
    /// This node joins the mesh, or waits to.
    Joins(NodeId),
    /// The asking node does not know of this member yet.
    Unknown(NodeId),
    /// A newer lease was granted meanwhile.
    Outdated,
    /// The member can't vote now: its server doesn't answer, or a lease of its own has not ended.
    Unable,
}

/// The answer to an [`SchemaRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaResponse {
    /// Why not, if it was denied.
    pub denial: Option<Denial>,
    /// The newest lease that this member has granted, or that the asking node has returned.
    pub newest: Term,
    /// The last lease that the member has held itself.
    pub last: Term,
    /// The last lease that each node may have held with this member's grant.
    pub leases: BTreeSet<Term>,
    /// Does another node wait for the lease, or for its end?
    pub awaited: bool,
    /// The greatest announcement that the member has stored.
    pub announcement: Option<Announcement>,
}

/// The members whose majority gives the lease: all that have finished joining. Where a record doesn't
/// say it, because the node starts, it counts: too many are refused, never too few.
#[must_use]
pub fn lease_voters(roster: &Roster) -> BTreeSet<NodeId> {
    let counts = |node: &NodeId| match roster.record(*node) {
        Some(record) => has_joined(record),
        None => !roster.decree.founder_holds_data,
    };
    roster.everyone().into_iter().filter(counts).collect()
}

fn has_joined(record: &NodeRecord) -> bool {
    match record.state {
        NodeState::Ready
        | NodeState::Resyncing
        | NodeState::Leaving
        | NodeState::Quarantined
        | NodeState::Booting
        | NodeState::Configuring
        | NodeState::WaitingForClock
        | NodeState::Joining => matches!(record.phase, None | Some(JoinPhase::Founding)),
        NodeState::Discovering | NodeState::Forming | NodeState::Enrolling | NodeState::Left => {
            false
        }
    }
}
