//! The record that a node publishes about itself.
//!
//! A record is written by its owner alone and versioned by a counter the owner persists; a reader
//! keeps the highest version it has seen, so the order of arrival does not matter.

use crate::backup::claim::BackupAnnouncement;
use crate::clock::{ClockReading, PairReading};
use crate::cluster::heartbeat_series;
use crate::cluster::state::NodeState;
use crate::finding::Finding;
use crate::ids::{DataEpoch, KeyPrint, Lsn, Name, NodeId, Ordinal};
use crate::time::Wall;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// Where a node can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoints {
    /// gRPC between agents (TCP).
    pub grpc: SocketAddr,
    /// Gossip between agents (UDP).
    pub gossip: SocketAddr,
    /// PostgreSQL (TCP).
    pub postgres: SocketAddr,
}

/// The versions of the node's software.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct Versions {
    /// The agent's version, "0.1.0".
    pub agent: String,
    /// `server_version_num`, 150020 for 15.20; 0 while unknown.
    pub postgres: u32,
    /// pglogical's extension version, "2.4.2"; empty while unknown.
    pub pglogical: String,
    /// The newest migration of the schema `pgaa` in its database; 0 while unknown.
    #[serde(default)]
    pub schema: u32,
}

/// How far a joining node has come. The order is the order of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JoinPhase {
    /// A founding member that holds no rows: its edges are made side by side, no copy is needed.
    Founding,
    /// Waiting for every member's lease.
    Leasing,
    /// Copying structure and rows from the source.
    Copying,
    /// Applying the changes since the copy: first through the source, and then from each member.
    CatchingUp,
    /// Handed over to direct streams; slots for every member exist on this node, and the members
    /// subscribe to it.
    Linking,
    /// Every edge is there; heartbeats and row checks are awaited.
    Checking,
}

impl JoinPhase {
    /// The word for people.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            JoinPhase::Founding => "founding",
            JoinPhase::Leasing => "leasing",
            JoinPhase::Copying => "copying",
            JoinPhase::CatchingUp => "catching_up",
            JoinPhase::Linking => "linking",
            JoinPhase::Checking => "checking",
        }
    }
}

/// One inbound edge as its subscriber sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeReport {
    /// The state that the subscriber reports.
    pub state: EdgeState,
    /// Milliseconds from the provider's commit of a heartbeat to its arrival here, by the two
    /// nodes' own clocks; `None` before the first.
    pub lag_ms: Option<i64>,
    /// Number of the newest heartbeat that arrived.
    pub heartbeat: u64,
    /// Why the state is what it is, where that needs an explanation.
    pub detail: String,
    /// The remedy, to be run on the subscriber; empty if none is needed.
    #[serde(default)]
    pub command: String,
    /// How far of the provider's WAL has been applied here.
    #[serde(default)]
    pub position: Lsn,
    /// Has the provider made a schema change that can never be run here? Then it has to resynchronise.
    #[serde(default)]
    pub refused: bool,
    /// The peer through which the provider's transactions come instead.
    #[serde(default)]
    pub relayed_by: Option<NodeId>,
    /// The spool's state: changes that have arrived, applied or not.
    #[serde(default)]
    pub spool: SpoolReport,
}

/// The changes of a provider that wait on a subscriber's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SpoolReport {
    /// Do more arrive, or wait only for room?
    pub is_receiving: bool,
    /// The last commit, in the provider's WAL.
    pub received: Lsn,
    /// The size of the spooled changes.
    pub bytes: u64,
}

impl EdgeReport {
    /// An edge of which nothing else is known.
    #[must_use]
    pub fn new(state: EdgeState, detail: &str) -> EdgeReport {
        EdgeReport {
            state,
            lag_ms: None,
            heartbeat: 0,
            detail: detail.to_owned(),
            command: String::new(),
            position: Lsn(0),
            refused: false,
            relayed_by: None,
            spool: SpoolReport::default(),
        }
    }
}

/// The state of a directed edge, subscriber <- provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EdgeState {
    /// Nothing could be observed.
    Unknown,
    /// There is no subscription yet.
    Missing,
    /// The subscription exists and is disabled.
    Disabled,
    /// Enabled, and no worker runs.
    Down,
    /// A worker runs, and no fresh heartbeat has arrived through it.
    Connecting,
    /// Heartbeats arrive.
    Replicating,
    /// The provider no longer holds what this edge would need next, or the subscriber's schema has diverged from its.
    NeedsResync,
}

impl EdgeState {
    /// The word for people.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            EdgeState::Unknown => "unknown",
            EdgeState::Missing => "missing",
            EdgeState::Disabled => "disabled",
            EdgeState::Down => "down",
            EdgeState::Connecting => "connecting",
            EdgeState::Replicating => "replicating",
            EdgeState::NeedsResync => "needs_resync",
        }
    }
}

/// The edges between a node and members that were down when it joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct LateEdges {
    /// See [`crate::cluster::lifecycle::Lifecycle::joined_without`].
    pub joined_without: BTreeSet<NodeId>,
    /// See [`crate::cluster::lifecycle::Lifecycle::late_slots`].
    pub slots: BTreeMap<NodeId, Lsn>,
}

/// The record that a node publishes about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node that the record describes.
    pub node: NodeId,
    /// The owner's counter; persisted before it is sent.
    pub version: u64,
    /// How often the owner's agent has started.
    pub generation: u64,
    /// The node's name.
    pub name: Name,
    /// The fingerprint of the node's key; `None` in a record that the first release has stored.
    #[serde(default)]
    pub key: Option<KeyPrint>,
    /// The node's site; empty if none is configured.
    pub site: String,
    /// The ordinal, once assigned.
    pub ordinal: Option<Ordinal>,
    /// Where it is reached.
    pub endpoints: Endpoints,
    /// The epoch of its database.
    pub epoch: DataEpoch,
    /// PostgreSQL's system identifier; 0 while unknown.
    pub system_identifier: u64,
    /// The versions of the node's software.
    pub versions: Versions,
    /// Where it stands.
    pub state: NodeState,
    /// How far a joining node has come.
    pub phase: Option<JoinPhase>,
    /// How much of the data it has copied, while it joins.
    #[serde(default)]
    pub copied_percent: Option<u32>,
    /// Is the gate open, so that applications can write?
    pub gate_open: bool,
    /// The members that have a slot on this node.
    pub slots_for: BTreeSet<NodeId>,
    /// The inbound edges, by provider.
    pub edges: BTreeMap<NodeId, EdgeReport>,
    /// Digest over everything replicated tables must agree in; equal digests mean equal catalogs.
    pub catalog: u64,
    /// A digest of the schema changes that the node has run.
    #[serde(default)]
    pub schema_changes: u64,
    /// Number of the newest heartbeat it wrote; not below the floor of the series (see
    /// [`crate::cluster::heartbeat_series`]) that goes with `slots_for`.
    pub heartbeat: u64,
    /// The WAL position when it wrote this record; 0 while its server doesn't answer, or recovers.
    pub wal: Lsn,
    /// The node's clock reading.
    pub clock: ClockReading,
    /// How far the clocks of others are ahead of it, as it has measured.
    #[serde(default)]
    pub clock_pairs: BTreeMap<NodeId, PairReading>,
    /// The node's backup announcement.
    #[serde(default)]
    pub backup: BackupAnnouncement,
    /// Whether it is the node that applications write to when they write to one node at a time.
    #[serde(default)]
    pub home: HomeAnnouncement,
    /// Has it ever finished joining?
    #[serde(default)]
    pub joined: bool,
    /// Does it still compare rows that a removed member may have written last?
    #[serde(default)]
    pub compares_lost: bool,
    /// How many indexes of other nodes it has yet to build.
    #[serde(default)]
    pub queued_indexes: u32,
    /// See [`crate::observed::PostgresFacts::anomalies`].
    #[serde(default)]
    pub anomalies: Option<u64>,
    /// See [`crate::observed::PostgresFacts::is_ordered`].
    #[serde(default)]
    pub is_ordered: bool,
    /// The edges that are made after a join.
    #[serde(default)]
    pub late: LateEdges,
    /// The problems, for the `status` of the others.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// When it wrote this, by its own clock.
    pub written_at: Wall,
}

impl NodeRecord {
    /// Does it apply nothing more of this provider, until that has resynchronised?
    #[must_use]
    pub fn refuses(&self, provider: NodeId) -> bool {
        self.edges.get(&provider).is_some_and(|edge| edge.refused)
    }

    /// Has the node read pages with a wrong checksum?
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.findings
            .iter()
            .any(|it| it.code.known() == Some(crate::finding::FindingCode::PagesDamaged))
    }

    /// Is it one of those whose rows must be the same?
    ///
    /// A joiner that still copies is not: it gets whatever its source has by then. One that is
    /// past that is: what is repaired now would not be sent to it any more.
    #[must_use]
    pub fn is_compared(&self) -> bool {
        match self.state {
            NodeState::Ready | NodeState::Leaving | NodeState::Booting | NodeState::Configuring => {
                true
            }
            NodeState::Joining => !matches!(
                self.phase,
                None | Some(JoinPhase::Leasing | JoinPhase::Copying)
            ),
            NodeState::Discovering
            | NodeState::Forming
            | NodeState::Enrolling
            | NodeState::WaitingForClock
            | NodeState::Resyncing
            | NodeState::Quarantined
            | NodeState::Left => false,
        }
    }
}

/// The home section of a node's record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeAnnouncement {
    /// Should applications write here now?
    pub able: bool,
    /// The term in which the node was the home of the mesh under release 0.6.0 or earlier; 0: none. Releases before 0.6.0 stored the homes
    /// only here, so after an upgrade the holder resumes from this term.
    pub mesh: u64,
    /// The same for the home of its site.
    pub site: u64,
}

/// Do two records differ in nothing but the numbers that change all the time?
#[must_use]
pub fn has_same_content(one: &NodeRecord, other: &NodeRecord) -> bool {
    without_volatile_fields(one) == without_volatile_fields(other)
}

/// The record without the numbers that change all the time.
fn without_volatile_fields(record: &NodeRecord) -> NodeRecord {
    let mut settled = record.clone();
    settled.version = 0;
    // A new series is what others wait for.
    settled.heartbeat = heartbeat_series::series_of(record.heartbeat);
    settled.wal = Lsn(0);
    settled.copied_percent = None;
    settled.anomalies = None;
    settled.written_at = crate::time::Wall(0);
    settled.clock.offset_us = 0;
    settled.clock.error_us = None;
    settled.clock_pairs.clear();
    settled.backup.archived_until = settled.backup.archived_until.map(|_| crate::time::Wall(0));
    for finding in &mut settled.findings {
        finding.text.retain(|c| !c.is_ascii_digit());
    }
    for edge in settled.edges.values_mut() {
        edge.lag_ms = None;
        edge.heartbeat = 0;
        (edge.spool.received, edge.spool.bytes) = (Lsn(0), 0);
        // Without a worker it stands still, and is what a provider that comes back has to hear:
        // one that shows less was rolled back. Members wait for the position of a removed node's edge.
        if !matches!(edge.state, EdgeState::Down | EdgeState::Disabled) {
            edge.position = Lsn(0);
        }
    }
    settled
}

/// The tables of another member, by name: structure digest, and whether it has a primary key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalog {
    /// The digest its record carries when this catalogue holds.
    pub digest: u64,
    /// The tables.
    pub tables: Arc<BTreeMap<String, (u64, bool)>>,
}
