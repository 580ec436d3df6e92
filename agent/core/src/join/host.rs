//! The join's interface to its node, and its requests to members.

use super::JoinFailure;
use super::preflight::{ExportDisk, JoinProblem, ServerFacts};
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::deadline::Delay;
use crate::ids::{DataEpoch, Lsn, NodeId, Ordinal};
use crate::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Another member of the mesh, as the join sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherMember {
    /// The node's ID.
    pub node: NodeId,
    /// The epoch of its database.
    pub epoch: DataEpoch,
    /// The member's name, for messages.
    pub name: String,
    /// Where its PostgreSQL listens.
    pub postgres: SocketAddr,
}

impl OtherMember {
    /// The node of a record.
    #[must_use]
    pub fn of(record: &NodeRecord) -> OtherMember {
        OtherMember {
            node: record.node,
            epoch: record.epoch,
            name: record.name.to_string(),
            postgres: record.endpoints.postgres,
        }
    }
}

/// The operation on the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseKind {
    /// Give it to the joiner.
    Acquire,
    /// Acquire it for a member that resynchronises. That member's slots outlast the lease, until it has them dropped
    /// itself.
    AcquireForResync,
    /// Let it last longer.
    Renew,
    /// The joiner is done.
    Release,
}

/// A joiner's question for a member's lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinLeaseRequest {
    /// The joining node.
    pub joiner: NodeId,
    /// The fencing epoch it acts under; 0 when it asks for one.
    pub epoch: u64,
    /// The operation on the lease.
    pub kind: LeaseKind,
    /// The duration of the lease.
    pub ttl: Duration,
}

/// Was the lease granted?
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseVerdict {
    /// It is the joiner's (or, after a release, nobody's).
    Granted,
    /// It is not.
    Denied {
        /// The current holder, if any.
        holder: Option<NodeId>,
        /// Why not, for people.
        reason: String,
    },
}

/// The answer to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseAnswer {
    /// Granted?
    pub verdict: LeaseVerdict,
    /// The fencing epoch in force.
    pub epoch: u64,
    /// The member's roster: the joiner joins them until they no longer grow.
    pub roster: Roster,
}

/// One step of a join on a member, in the name of a joiner that holds its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepRequest {
    /// The joining node.
    pub joiner: NodeId,
    /// The fencing epoch it acts under.
    pub epoch: u64,
    /// Grows with every step under that epoch: one that arrives late, after a newer one, is
    /// refused. A late [`MemberStep::CreateSlot`] would throw away what the slot holds.
    pub sequence: u64,
    /// The step to perform.
    pub step: MemberStep,
}

/// A step that a member performs for a joiner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberStep {
    /// Report the server's facts, and any obstacles to a join.
    Facts,
    /// Make the slot for this subscription of the joiner's; answers with its position.
    CreateSlot {
        /// The subscription's name.
        subscription: String,
        /// The subscription whose slot it should be a copy of.
        original: Option<String>,
    },
    /// Is the slot for this subscription, of the joiner's or of its source's, there, and the one it
    /// always was? Answers with its position, or `Absent`.
    FindSlot {
        /// The subscription's name.
        subscription: String,
    },
    /// Drop what was made for the joiner: its slot, and the subscription to it.
    DropSlots,
    /// Bump the heartbeat; answers with its number.
    Beat,
    /// Tell the newest heartbeat of the joiner, of its present contents, that has arrived; 0 when
    /// none has.
    Arrived,
    /// Tell the WAL insert position.
    InsertPosition,
    /// For each origin, by slot name, the last commit applied at or before `until`. Only a joiner asks whose own origins
    /// can't tell, or that is of release 0.2 or earlier.
    OriginPositions {
        /// Where the records that matter begin.
        since: Lsn,
        /// Where they end.
        until: Lsn,
    },
    /// The joiner is about to be ready: from now on its slots are kept as a member's, whatever
    /// becomes of the lease.
    Commit,
    /// The joiner isn't ready after all: take the last commit back. While some members count a node that
    /// can't vote yet, the others may be too few to remove a lost member.
    Withdraw,
    /// The joiner copies: let the schema change, and keep its slot through an interruption.
    AllowSchema,
    /// Take that back. Fails while the schema is being changed.
    FreezeSchema,
    /// Dump the structure under this snapshot. From another site `pg_dump` would take round trips for each table.
    DumpStructure {
        /// The snapshot's name.
        snapshot: String,
    },
    /// Tell how far each origin is applied now, by slot name.
    AppliedPositions,
    /// Succeeds when the joiner's record has arrived, and no stream runs to the members that it joins without.
    SuspendAbsent,
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepAnswer {
    /// It is done.
    Done,
    /// There is none.
    Absent,
    /// A position in the member's WAL.
    Position(Lsn),
    /// The number of a heartbeat.
    Heartbeat(u64),
    /// Positions by origin, each in the WAL of that origin's node.
    Origins(BTreeMap<String, Lsn>),
    /// The facts of the member's server.
    Facts(Box<ServerFacts>),
    /// An archive of `pg_dump`.
    Dump(Vec<u8>),
}

/// Why a member did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallError {
    /// Nobody knows whether it was done; asking again may help.
    Unreachable(String),
    /// It answers, and can do it later.
    Slow(String),
    /// The lease has expired.
    Expired(String),
    /// It said no, and would again.
    Refused(String),
}

impl CallError {
    /// The words.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            CallError::Unreachable(text)
            | CallError::Slow(text)
            | CallError::Expired(text)
            | CallError::Refused(text) => text,
        }
    }

    /// `None` if it is a refusal.
    #[must_use]
    pub fn delay(&self) -> Option<Delay> {
        match self {
            CallError::Unreachable(_) => Some(Delay::Gone),
            CallError::Slow(_) => Some(Delay::Slow),
            CallError::Expired(_) => Some(Delay::Expired),
            CallError::Refused(_) => None,
        }
    }
}

/// The origins that a provider forwards to a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forward {
    /// Only what was written on the provider itself: between ready nodes, always.
    Nothing,
    /// All nodes' changes: only while a joiner follows its source alone.
    All,
}

/// The result of a step on the local server.
pub type JoinResult<T> = Result<T, JoinFailure>;

/// Every point of the protocol where tests interrupt it, in its order; "structured" and
/// "rows_copied" lie within [`JoinHost::copy`].
pub const POINTS: [&str; 12] = [
    "leased",
    "copying",
    "structured",
    "rows_copied",
    "copied",
    "caught_up",
    "prepared",
    "stopped",
    "placed",
    "handed_over",
    "linking",
    "committed",
];

/// The points at which tests interrupt a resynchronising member, before it is a joiner.
pub const POINTS_OF_RESYNC: [&str; 3] = ["resyncing", "drained", "exported"];

/// The world of one joiner: its own server, the clock, and the other members' agents.
pub trait JoinHost: Sync {
    /// This node.
    fn me(&self) -> NodeId;
    /// The epoch of its database.
    fn epoch(&self) -> JoinResult<DataEpoch>;
    /// The node's stored stage.
    fn stage(&self) -> Stage;
    /// Goes on to a phase, durably, before it returns.
    fn enter(&self, phase: JoinPhase) -> JoinResult<()>;
    /// This node's roster.
    fn roster(&self) -> JoinResult<Roster>;
    /// Learns from another's roster.
    fn merge(&self, theirs: &Roster) -> JoinResult<()>;
    /// Takes an ordinal, durably, in place of the one it may have.
    fn take_ordinal(&self, free: Ordinal) -> JoinResult<()>;
    /// The ordinal that this node has, if it has one.
    fn ordinal(&self) -> Option<Ordinal>;
    /// The reachability of the members.
    fn reach(&self) -> BTreeMap<NodeId, Reach>;
    /// The last round trip to a member that was measured.
    fn round_trip(&self, _member: NodeId) -> Option<Duration> {
        None
    }
    /// Is this node a witness?
    fn is_witness(&self) -> bool {
        false
    }
    /// This member has not given its lease. Has that lasted this long?
    fn is_down(&self, _member: NodeId, _after: Duration) -> bool {
        false
    }
    /// The members that this node joins without.
    fn absent(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
    /// Changes that, durably.
    fn set_absent(&self, _members: BTreeSet<NodeId>) -> JoinResult<()> {
        Ok(())
    }
    /// The name of the dead node whose place this one takes, if it takes one's.
    fn replaces(&self) -> Option<String>;
    /// Has a majority not heard this member for so long that a new node may take its place?
    fn is_abandoned(&self, _member: NodeId) -> impl Future<Output = bool> + Send {
        async { false }
    }
    /// Publishes all problems that block the join, for `status`.
    fn show(&self, problems: Vec<JoinProblem>);
    /// Reports a remark that doesn't block the join.
    fn remark(&self, remark: JoinProblem);

    /// The time.
    fn now(&self) -> Mono;
    /// Waits.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;
    /// A point of the protocol is reached: tests interrupt the join there.
    fn reached(&self, point: &'static str) -> impl Future<Output = ()> + Send;
    /// Asks a member about its lease.
    fn lease(
        &self,
        member: (NodeId, SocketAddr),
        request: JoinLeaseRequest,
    ) -> impl Future<Output = Result<LeaseAnswer, CallError>> + Send;
    /// Asks a member for a step.
    fn step(
        &self,
        member: (NodeId, SocketAddr),
        request: StepRequest,
    ) -> impl Future<Output = Result<StepAnswer, CallError>> + Send;
    /// Buries a dead member whose place this node takes.
    fn forget(&self, member: NodeId) -> impl Future<Output = JoinResult<()>> + Send;

    /// Reads the facts of the local server.
    fn facts(&self) -> impl Future<Output = JoinResult<ServerFacts>> + Send;
    /// Drops every edge of this node: what an earlier attempt has left.
    fn clear(&self) -> impl Future<Output = JoinResult<()>> + Send;
    /// Is this node quarantined, and has the operator agreed to discard its data?
    fn given_up(&self) -> bool;
    /// Gives the database a new epoch, durably. Members must have nothing left of the old one. Returns when everything
    /// here speaks of that epoch.
    fn renew(&self) -> impl Future<Output = JoinResult<()>> + Send;
    /// Makes the slot for this node on the source, and returns the name of the snapshot at its position.
    fn export_snapshot(
        &self,
        source: &OtherMember,
    ) -> impl Future<Output = JoinResult<String>> + Send;
    /// Is the source's schema still that of the snapshot?
    fn is_snapshot_current(
        &self,
        source: &OtherMember,
    ) -> impl Future<Output = JoinResult<bool>> + Send;
    /// Has [`JoinHost::hand_over`] been committed for this subscription to the source?
    fn is_handed_over(&self, through: &str) -> impl Future<Output = JoinResult<bool>> + Send;
    /// Is an apply worker in the middle of a transaction?
    fn is_applying(&self) -> bool {
        false
    }
    /// Reads all that depends on the source's schema, and restores the structure in place of the user's objects. `dump`: what
    /// the source has dumped itself. The copy can be resumed from here on, while these are the members.
    fn copy_structure(
        &self,
        _source: &OtherMember,
        _dump: Option<Vec<u8>>,
    ) -> impl Future<Output = JoinResult<()>> + Send {
        async { Ok(()) }
    }
    /// Brings the rows here that are missing, as they are in the snapshot, and builds the indexes. Returns its position.
    fn copy(&self, source: &OtherMember) -> impl Future<Output = JoinResult<Lsn>> + Send;
    /// The source of a copy that can be resumed.
    fn resumable(&self) -> Option<NodeId> {
        None
    }
    /// Makes the next attempt start over.
    fn discard_copy(&self) -> JoinResult<()> {
        Ok(())
    }
    /// Notes how far the members have gone in their sequences since the snapshot.
    fn copy_positions(&self, _source: &OtherMember) -> impl Future<Output = JoinResult<()>> + Send {
        async { Ok(()) }
    }
    /// Returns the extensions that can't be created here, each with the reason.
    fn try_extensions(
        &self,
        _names: &BTreeSet<String>,
    ) -> impl Future<Output = JoinResult<BTreeMap<String, String>>> + Send {
        async { Ok(BTreeMap::new()) }
    }
    /// Replaces the structure by the source's, and rolls that back. Returns why it can't be restored here, if so.
    fn try_structure(
        &self,
        _source: &OtherMember,
    ) -> impl Future<Output = JoinResult<Option<String>>> + Send {
        async { Ok(None) }
    }
    /// Makes a subscription, disabled. Its slot need not be there yet.
    fn subscribe(
        &self,
        name: &str,
        to: &OtherMember,
        forward: Forward,
    ) -> impl Future<Output = JoinResult<()>> + Send;
    /// Enables a subscription, to start at this position, and gets its worker going.
    fn start(&self, name: &str, at: Lsn) -> impl Future<Output = JoinResult<()>> + Send;
    /// Gets the workers going of those of the enabled subscriptions that have none: a sender that
    /// was ended, or a server that was restarted, makes pglogical wait for minutes.
    fn revive(&self, names: &[String]) -> impl Future<Output = JoinResult<()>> + Send;
    /// Disables a subscription, waits until its worker is gone, and returns how far it had come
    /// in its provider's WAL.
    fn stop(&self, name: &str) -> impl Future<Output = JoinResult<Lsn>> + Send;
    /// How far each of this node's replication origins is applied, by its name.
    fn origins(&self) -> impl Future<Output = JoinResult<BTreeMap<String, Lsn>>> + Send;
    /// In one transaction: every stream in `starts` goes on where it says, `through` forwards
    /// nothing any more but relays those in `relayed`, and all others are enabled. Then gets their workers going.
    fn hand_over(
        &self,
        through: &str,
        starts: &BTreeMap<String, Lsn>,
        relayed: &BTreeSet<String>,
    ) -> impl Future<Output = JoinResult<()>> + Send;
    /// The newest heartbeat of each node that has arrived: its epoch and number.
    fn heartbeats(
        &self,
    ) -> impl Future<Output = JoinResult<BTreeMap<NodeId, (DataEpoch, u64)>>> + Send;
    /// Puts the tables, named as the source names them, into the own replication set, and gives
    /// sequences the ranges of this node.
    fn adopt_tables(&self, tables: BTreeSet<String>)
    -> impl Future<Output = JoinResult<()>> + Send;
    /// The member that this node must be copied from, because only that one is known to have the right schema.
    fn wanted_source(&self) -> Option<NodeId> {
        None
    }

    /// Has this node found a gap in a stream, or that its schema has diverged from that of a member?
    fn has_diverged(&self) -> bool;
    /// Enters the resynchronising stage, durably. Client connections stay blocked.
    fn resync(&self) -> JoinResult<()>;
    /// Becomes a ready member again, durably.
    fn reopen(&self) -> JoinResult<()>;
    /// Blocks client connections, and returns when all their sessions have ended.
    fn block_applications(&self) -> impl Future<Output = JoinResult<()>> + Send;
    /// Writes a heartbeat; returns its number, and a position in the own WAL behind it.
    fn fence(&self) -> impl Future<Output = JoinResult<(u64, Lsn)>> + Send;
    /// The position in this node's WAL that a member has flushed, according to its slot here. `None` if the slot is
    /// lost.
    fn confirmed(
        &self,
        member: &OtherMember,
    ) -> impl Future<Output = JoinResult<Option<Lsn>>> + Send;
    /// Resolves the conflicts that need this node's rows or deletes. Call it when all changes of this node have reached the other members.
    fn judge_conflicts(&self) -> impl Future<Output = JoinResult<()>> + Send;
    /// Measures the file system that would take an export.
    fn export_disk(&self) -> JoinResult<ExportDisk>;
    /// Exports what the own database holds, to a file that status names.
    fn export(&self) -> impl Future<Output = JoinResult<()>> + Send;
    /// Exports the changes of this node that a member has not applied, to a file that status names.
    fn export_unsent(&self, member: &OtherMember) -> impl Future<Output = JoinResult<()>> + Send;
    /// Returns when the plan sees every edge of this node alive both ways, or the node ready.
    fn linked(&self) -> impl Future<Output = ()> + Send;
    /// Returns when this node has declared itself ready.
    fn ready(&self) -> impl Future<Output = ()> + Send;
}
