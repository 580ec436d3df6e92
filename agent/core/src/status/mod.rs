//! The report: what `pgaa-agent status -o json` prints, and everything the tables show.
//!
//! Field names are a public schema; a change that removes or renames one raises
//! [`SCHEMA_VERSION`]. Times are Unix milliseconds by the answering node's clock, ages are
//! milliseconds.

mod backup;
pub mod causes;
pub mod feeds;
mod home;
pub mod shared;

pub use backup::{BackupOwner, BackupReport, LastBackup, RunningBackup};

pub use home::{EnforcedFor, HomeReport, SiteFailover, SiteRoles};

use crate::clock::ClockReading;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeState, Endpoints, JoinPhase, Versions};
use crate::cluster::state::NodeState;
use crate::conflicts::report::ConflictsReport;
use crate::failover::durability::DurabilityReport;
use crate::finding::{Finding, Health, WaitingOn};
use crate::ids::{ClusterId, Lsn, NodeId, Ordinal};
use crate::observed::SettingDrift;
use crate::observed::consumer::Consumer;
use crate::replication::flow::FlowReport;
use crate::replication::locks::LocksReport;
use crate::replication::tables::TablesReport;
use crate::restore::proof::Proofs;
use crate::rows::RowsView;
use crate::time::Wall;
use crate::wal_guard::DiskFacts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Version of the JSON document.
pub const SCHEMA_VERSION: u32 = 1;

/// The whole report of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReport {
    /// [`SCHEMA_VERSION`].
    pub schema_version: u32,
    /// The worst of all findings.
    pub health: Health,
    /// The reporting node.
    pub answered_by: AnsweredBy,
    /// The cluster, once one is known.
    pub cluster: Option<ClusterReport>,
    /// The answering node's own state.
    pub node: LocalReport,
    /// Where applications write that write to one node at a time.
    #[serde(default)]
    pub home: HomeReport,
    /// How many nodes have a commit before it returns, where more than one should.
    #[serde(default)]
    pub durability: Option<DurabilityReport>,
    /// Whether commits are delayed for a member that falls behind.
    #[serde(default)]
    pub flow: FlowReport,
    /// Row locks across the nodes, unless they are turned off.
    #[serde(default)]
    pub locks: Option<LocksReport>,
    /// Users' logical slots.
    #[serde(default)]
    pub consumers: Vec<Consumer>,
    /// Every member that is known, the answering one among them, by name.
    pub members: Vec<MemberReport>,
    /// The nodes that only vote. They are not among `members`.
    #[serde(default)]
    pub witnesses: Vec<MemberReport>,
    /// Every directed edge of the full mesh.
    pub edges: Vec<EdgeRow>,
    /// How far the members' clocks are apart.
    #[serde(default)]
    pub clock: ClocksReport,
    /// Tables and the replication set.
    pub tables: TablesReport,
    /// Rows that may not be the same on all nodes, as this node has named them.
    #[serde(default)]
    pub rows: RowsView,
    /// Conflicts that the answering node has met.
    #[serde(default)]
    pub conflicts: ConflictsReport,
    /// The awaited conditions, most important first.
    pub waiting_on: Vec<WaitingOn>,
    /// The findings: the worst cause first, and its consequences after it.
    pub findings: Vec<Finding>,
    /// Descriptions of the last plan's actions.
    pub doing: Vec<String>,
    /// The founding, while there is none.
    pub founding: Option<FoundingReport>,
    /// The results of this node's backup verifications, if any.
    #[serde(default)]
    pub proofs: Option<Proofs>,
    /// The backups, where there is a repository.
    #[serde(default)]
    pub backup: Option<BackupReport>,
}

impl StatusReport {
    /// Is the answering node a witness?
    #[must_use]
    pub fn is_witness(&self) -> bool {
        self.witnesses.iter().any(|witness| witness.local)
    }

    /// The names of the members that have stopped to answer.
    pub fn unreachable(&self) -> impl Iterator<Item = &str> {
        let silent = self.members.iter().filter(|m| m.reach == Reach::Down);
        silent.map(|member| member.name.as_str())
    }
}

/// The reporting node, and the time of the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnsweredBy {
    /// The node.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// When.
    pub at: Wall,
    /// The agent's version.
    pub version: String,
    /// Process id of the agent.
    pub pid: u32,
}

/// The cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReport {
    /// The cluster's ID.
    pub id: ClusterId,
    /// The cluster's name.
    pub name: String,
    /// The replicated database.
    pub database: String,
    /// The node that founded the cluster.
    pub founder: NodeId,
    /// Members that are ready and answer.
    pub ready: usize,
    /// Members in all.
    pub members: usize,
    /// How many nodes the servers are sized for.
    pub max_nodes: u16,
    /// pglogical's conflict resolution.
    pub conflict_resolution: String,
}

/// The answering node's own state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReport {
    /// Where it stands.
    pub state: NodeState,
    /// How far it has come, while joining.
    pub phase: Option<JoinPhase>,
    /// Progress of the current phase, while there is one.
    pub progress: Option<Progress>,
    /// Why it stands there, in words.
    #[serde(rename = "because")]
    pub reason: String,
    /// Since when.
    pub since: Wall,
    /// Can applications write here?
    pub gate_open: bool,
    /// The node's ordinal.
    pub ordinal: Option<Ordinal>,
    /// How often this agent has started.
    pub generation: u64,
    /// Does PostgreSQL answer? If not, why.
    pub postgres_error: Option<String>,
    /// Settings that aren't what the mesh needs.
    pub drifts: Vec<SettingDrift>,
    /// Settings that wait for a restart.
    pub restart_pending: Vec<String>,
    /// The clock.
    pub clock: ClockReading,
    /// Why load balancers should avoid this node although it takes writes.
    #[serde(default)]
    pub withheld: Option<String>,
    /// How far this node is behind the members that answer, milliseconds; `None` while that is unknown.
    #[serde(default)]
    pub behind_ms: Option<u64>,
    /// When the certificate of this node expires; `None` before it has one.
    pub certificate_expires: Option<Wall>,
    /// The file system that holds the WAL.
    #[serde(default)]
    pub wal_disk: Option<DiskFacts>,
    /// The age of the oldest open transaction of an application; 0 if there is none.
    #[serde(default)]
    pub oldest_transaction_ms: Option<u64>,
    /// The duration of the last probe's WAL flush, or of the one that is still waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_us: Option<u64>,
    /// The same with its wait for copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_us: Option<u64>,
}

/// How far something long has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The current activity ("copying public.orders").
    pub what: String,
    /// Bytes done.
    pub bytes_done: u64,
    /// Bytes in all, as estimated.
    pub bytes_total: u64,
    /// Bytes a second, since it began.
    pub bytes_per_s: u64,
    /// The parts, where it has any: the tables of a copy, largest first.
    #[serde(default)]
    pub parts: Vec<ProgressPart>,
}

/// How far a part of it has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressPart {
    /// The name ("public.orders").
    pub name: String,
    /// Bytes done.
    pub bytes_done: u64,
    /// Bytes in all, as estimated; what is done can be more.
    pub bytes_total: u64,
    /// Is it finished?
    pub done: bool,
}

impl Progress {
    /// How much of it is done, percent.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let total = self.bytes_total.max(self.bytes_done).max(1);
        self.bytes_done.saturating_mul(100) / total
    }

    /// The progress as one line: "copying public.orders, 45 %, 12 s left".
    #[must_use]
    pub fn line(&self) -> String {
        let left = self.seconds_left();
        let left = left.map_or_else(String::new, |s| format!(", {s} s left"));
        format!("{}, {} %{left}", self.what, self.percent())
    }

    /// How long it will take from here, seconds, at the rate so far.
    #[must_use]
    pub fn seconds_left(&self) -> Option<u64> {
        let left = self.bytes_total.saturating_sub(self.bytes_done);
        left.checked_div(self.bytes_per_s)
    }
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The node's ID.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The node's site; empty if none is configured.
    pub site: String,
    /// The node's ordinal.
    pub ordinal: Option<Ordinal>,
    /// The state in the node's record; `None` until that has arrived.
    pub state: Option<NodeState>,
    /// How far it has come, while joining.
    pub phase: Option<JoinPhase>,
    /// Does it answer the reporting node?
    pub reach: Reach,
    /// Is it the reporting node itself?
    pub local: bool,
    /// Where it is reached.
    pub endpoints: Option<Endpoints>,
    /// The versions of the node's software.
    pub versions: Versions,
    /// The node's clock reading.
    pub clock: ClockReading,
    /// Can applications write there?
    pub gate_open: bool,
    /// Does it still compare rows that a removed member may have written last?
    #[serde(default)]
    pub compares_lost: bool,
    /// How many indexes of other nodes it has yet to build.
    #[serde(default)]
    pub queued_indexes: u32,
    /// How much of the data it has copied, while it joins.
    #[serde(default)]
    pub copied_percent: Option<u32>,
    /// The own problems, while it answers. Empty for the reporting node.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// The WAL position.
    pub wal: Lsn,
    /// How old its record is, milliseconds since it arrived here.
    pub age_ms: u64,
}

/// One directed edge, subscriber <- provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeRow {
    /// The subscriber, which owns the edge.
    pub subscriber: NodeId,
    /// The provider.
    pub provider: NodeId,
    /// The state that the subscriber reports.
    pub state: EdgeState,
    /// The desired state.
    pub desired: EdgeState,
    /// Milliseconds from commit to arrival, by heartbeat.
    pub lag_ms: Option<i64>,
    /// Why the state is what it is, where that needs an explanation.
    pub detail: String,
    /// The remedy, to be run on the subscriber; empty if none is needed.
    #[serde(default)]
    pub command: String,
    /// How far the subscriber has applied the provider's WAL.
    #[serde(default)]
    pub applied: Lsn,
    /// How far it has received that, applied or not.
    #[serde(default)]
    pub received: Lsn,
    /// Do changes arrive in its spool, whatever its apply worker does?
    #[serde(default)]
    pub receiving: bool,
    /// The size of those that wait there.
    #[serde(default)]
    pub spool_bytes: u64,
    /// The peer through which the provider's transactions come instead.
    #[serde(default)]
    pub relayed_by: Option<NodeId>,
    /// How old this row is.
    pub age_ms: u64,
    /// Bytes of WAL the provider retains for this edge, where the reporting node is the provider.
    pub retained_bytes: Option<u64>,
    /// The WAL that the slot may retain before it is dropped, if the reporting node is the provider.
    #[serde(default)]
    pub budget_bytes: Option<u64>,
    /// Seconds until the provider's disk is full if the edge goes on retaining as it does; `None`
    /// when it doesn't grow, or where the reporting node isn't the provider.
    #[serde(default)]
    pub full_in_s: Option<u64>,
}

impl EdgeRow {
    /// Is it late only because its apply worker is busy?
    #[must_use]
    pub fn is_applying(&self) -> bool {
        self.state == EdgeState::Connecting && self.receiving && self.received > self.applied
    }
}

/// How far the members' clocks are apart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct ClocksReport {
    /// The largest error bound of a clock that counts as synchronized, microseconds.
    pub error_us_max: u64,
    /// Is readiness withheld from nodes whose clock can't be trusted?
    pub strict: bool,
    /// The clocks that a majority contradicts.
    pub odd: BTreeSet<NodeId>,
    /// The measurements. Both nodes of a pair measure it.
    pub rows: Vec<ClockRow>,
}

/// One node's measurement of another's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRow {
    /// The measuring node.
    pub from: NodeId,
    /// The measured node.
    pub to: NodeId,
    /// How far that clock is ahead, microseconds.
    pub offset_us: i64,
    /// How much that can be wrong by.
    pub error_us: u64,
    /// The shortest round trip.
    pub round_trip_us: u64,
    /// How long ago, milliseconds.
    pub age_ms: u64,
    /// How far the two may be apart.
    pub tolerance_us: u64,
}

/// The founding, while it is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingReport {
    /// How many nodes found the cluster.
    pub expect: u16,
    /// The names of the nodes that are present.
    pub present: Vec<String>,
    /// The addresses that don't answer.
    pub missing: Vec<String>,
    /// Since when founding is tried.
    pub since: Wall,
    /// The candidate that holds this node's promise.
    pub promised_to: Option<NodeId>,
}

/// The worst of the findings.
#[must_use]
pub fn health_of(findings: &[Finding]) -> Health {
    findings
        .iter()
        .map(|finding| finding.severity)
        .max()
        .unwrap_or(Health::Ok)
}
