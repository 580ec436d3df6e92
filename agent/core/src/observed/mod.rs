//! A node's observations: its own PostgreSQL, and whether its peers answer.
//!
//! A fact may be unknown, and then says why. Nothing that can lose data may follow from an
//! unknown fact, nor from a peer being unreachable.

pub mod consumer;
pub mod server_module;
pub mod storage;

use crate::clock::ClockView;
use crate::cluster::reachability::Reach;
use crate::ids::{DataEpoch, Lsn, NodeId};
use crate::observed::server_module::ModuleProblem;
use crate::schema::order::Diverged;
use crate::schema::unreplicated::Unreplicated;
use crate::time::{Mono, Wall};
use crate::wal_guard::DiskFacts;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// An observed value, or the reason why it is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact<T> {
    /// It was seen.
    Known(T),
    /// It could not be seen; the reason, for people.
    Unknown(String),
}

impl<T> Fact<T> {
    /// The value, where it is known.
    pub fn known(&self) -> Option<&T> {
        match self {
            Fact::Known(value) => Some(value),
            Fact::Unknown(_) => None,
        }
    }
}

/// The result of one observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// The local PostgreSQL.
    pub postgres: Fact<PostgresFacts>,
    /// Whether each peer answers, by gossip and by gRPC.
    pub peers: BTreeMap<NodeId, Reach>,
    /// The results of probing the providers' servers. Only those that matter to a relay are probed.
    pub links: BTreeMap<NodeId, Link>,
    /// The peers whose servers stall or crawl.
    pub probed: ProbedPeers,
    /// The file system that holds the WAL.
    pub wal_disk: Fact<DiskFacts>,
    /// The exports from before a resynchronisation, until an operator removes them.
    pub exports: Vec<String>,
    /// This node's clock, and how far the others' are from it.
    pub clock: ClockView,
    /// Why the changes of these members can't be applied here, by provider.
    pub stuck: BTreeMap<NodeId, ApplyFailure>,
    /// The start of the last row check that left nothing queued, including own deletes; `None` while rows are queued.
    pub settled: Option<Mono>,
}

/// What the probes add to an observation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProbedPeers {
    /// They keep answering, but late. Their connections are intact, even if their agents miss pings.
    pub crawling: BTreeSet<NodeId>,
    /// They stall or crawl while another peer is well, so their late heartbeats are not this node's lag.
    pub faltering: BTreeSet<NodeId>,
}

/// The way from this node to a provider's server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// It accepts no connection from here.
    Broken,
    /// It answers, and no sender occupies this node's slot.
    Free,
}

/// Why an apply worker fails again and again at one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyFailure {
    /// The change and the error, in words that stay the same from one attempt to the next.
    pub reason: String,
    /// The remedy, to be run on the subscriber.
    pub command: String,
    /// Is nothing more to be applied until a person has decided?
    pub halts: bool,
    /// The end that has to be resynchronised, because schema changes of the two nodes conflict, or a late commit can't be undone.
    pub diverged: Option<Diverged>,
}

/// One observation of the local PostgreSQL. Names are pglogical's.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PostgresFacts {
    /// `server_version_num`.
    pub version_num: u32,
    /// pglogical's extension version; `None` when the extension isn't there.
    pub pglogical: Option<String>,
    /// The identifier from `pg_control_system()`.
    pub system_identifier: u64,
    /// The epoch stored in `pgaa.local`, once minted.
    pub epoch: Option<DataEpoch>,
    /// Changes whenever a transaction other than a heartbeat has written anything; `None` before the database is prepared.
    pub activity: Option<i64>,
    /// Changes whenever a transaction has changed a catalog; `None` unless the server module counts that.
    pub catalog_changes: Option<i64>,
    /// Is this a standby?
    pub in_recovery: bool,
    /// `pg_current_wal_flush_lsn()`: no crash takes it back. 0 in recovery: nobody knows yet how
    /// far that goes.
    pub wal: Lsn,
    /// `max_slot_wal_keep_size`, bytes; `None` where slots are not bounded.
    pub backstop_bytes: Option<u64>,
    /// Transactions that retain WAL, and damage.
    pub storage: storage::StorageFacts,
    /// Statements that would correct what ordinary roles may do in pglogical's schema and in ours.
    pub access_wrong: Vec<String>,
    /// Descriptions of ordinary roles' code that replication runs as superuser.
    pub untrusted_code: Vec<String>,
    /// Settings that differ from what the mesh needs.
    pub drifts: Vec<SettingDrift>,
    /// Settings whose new value waits for a restart.
    pub restart_pending: Vec<String>,
    /// Why the server module is not loaded, unless only a restart is missing.
    pub module_problem: Option<ModuleProblem>,
    /// Has the server loaded any version of the module? `None` while its settings are not audited.
    pub has_module: Option<bool>,
    /// Has this member had the module, so that applications are admitted only with it?
    pub requires_module: bool,
    /// Why a restart would fail, or break replication.
    pub start_obstacles: Vec<StartObstacle>,
    /// Has the mesh settings that this node is about to apply?
    pub awaits_config: bool,
    /// Has the server a module that applies transactions in causal order, and the schema that this needs?
    pub is_ordered: bool,
    /// The local pglogical node: name and DSN.
    pub local_node: Option<(String, String)>,
    /// Subscriptions by name.
    pub subscriptions: BTreeMap<String, SubscriptionFacts>,
    /// Changes whenever an applied change may have left nodes different. Read after the positions of the subscriptions;
    /// `None` without the server module.
    pub anomalies: Option<u64>,
    /// Logical replication slots of the mesh's database that pglogical's plug-in reads, by name.
    pub slots: BTreeMap<String, SlotFacts>,
    /// Newest heartbeat of each node that has arrived here (our own among them).
    pub heartbeats: BTreeMap<NodeId, HeartbeatFacts>,
    /// User tables of the database.
    pub tables: Arc<[TableFacts]>,
    /// The objects that aren't replicated.
    pub unreplicated: Vec<Unreplicated>,
    /// Triggers that fire for replicated rows as well.
    pub replica_triggers: Vec<ReplicaTrigger>,
    /// Digest over `tables` that must agree between nodes (see `TableFacts::structure`).
    pub catalog: u64,
    /// See [`crate::cluster::record::NodeRecord::schema_changes`].
    pub schema_changes: u64,
    /// Indexes of other nodes that are still to be built. Read after `schema_changes`.
    pub queued_indexes: u32,
    /// Has a table's owner changed here without being replicated yet?
    pub new_owners: bool,
    /// The pending work on roles.
    pub roles: RoleFacts,
    /// Does any user table hold a row? Empty tables don't count as data.
    pub has_rows: bool,
    /// Is the gate's block in pg_hba.conf the open one, and in force?
    pub gate_open: bool,
    /// The members that pg_ident.conf lets in.
    pub admitted: BTreeSet<NodeId>,
    /// Lines of pg_hba.conf or pg_ident.conf that PostgreSQL can't read, with line number.
    pub hba_errors: Vec<String>,
}

/// A reason not to restart the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartObstacle {
    /// The parameter; empty if the server refuses its files as a whole.
    pub name: String,
    /// The problem and its location.
    pub text: String,
    /// How to correct it.
    pub remedy: String,
}

impl PostgresFacts {
    /// Does the server run without a module that it needs to admit applications?
    #[must_use]
    pub fn lacks_required_module(&self) -> bool {
        self.requires_module && self.has_module == Some(false)
    }

    /// Does this server hold rows, and load pglogical only when an operator restarts it?
    #[must_use]
    pub fn awaits_first_restart(&self) -> bool {
        let library = |name: &String| name == "shared_preload_libraries";
        self.has_rows && self.pglogical.is_none() && self.restart_pending.iter().any(library)
    }
}

/// Roles, which travel between the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RoleFacts {
    /// Has this node begun to take part?
    pub travel: bool,
    /// Has a role changed here since roles were published last?
    pub changed: bool,
    /// The roles that can't be applied here, and why: "name (reason)".
    pub problems: Vec<String>,
    /// The names in `[writes]` that no role has: "name (setting)".
    pub missing: Vec<String>,
}

/// A setting that is not what the mesh needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingDrift {
    /// The setting's name.
    pub name: String,
    /// The value now, as `SHOW` prints it.
    pub value: String,
    /// The required value, for display ("at least 32", "logical").
    pub needed: String,
    /// Where the value comes from: "file:line", "default", "ALTER SYSTEM (postgresql.auto.conf:3)".
    pub source: String,
    /// Has `ALTER SYSTEM` set it?
    #[serde(skip)]
    pub is_from_alter_system: bool,
    /// Does a change need a restart?
    pub needs_restart: bool,
}

/// One subscription of the local node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriptionFacts {
    /// The provider's pglogical node name.
    pub provider: String,
    /// `sub_slot_name`.
    pub slot: String,
    /// Enabled?
    pub enabled: bool,
    /// Does an apply worker run for it (its process has attached)?
    pub worker: bool,
    /// `sub_forward_origins` is empty?
    pub forwards_nothing: bool,
    /// `sync_status` of the whole subscription: 'r' is ready.
    pub sync_status: Option<char>,
    /// Does the replication origin of its slot's name exist?
    pub origin: bool,
    /// The DSN it uses to reach the provider.
    pub dsn: String,
    /// How far of the provider's WAL has been applied.
    pub position: Lsn,
    /// The subscription's state in causal order.
    pub order: OrderFacts,
}

/// How the transactions of a provider reach this node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Route {
    /// Through its own subscription.
    #[default]
    Direct,
    /// Through the subscription with this name.
    Relayed(String),
    /// This node refuses them or can't apply them, and no stream waits for them.
    Refused,
    /// The provider was removed or is distrusted, so only the changes in its spool are still applied.
    Closed,
}

/// The process that writes a stream to its spool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReceiverFacts {
    /// Does it run?
    pub runs: bool,
    /// Does the worker read from the provider itself, for lack of a process?
    pub is_bypassed: bool,
    /// The time since the receiver last read from its connection; `None` without one.
    pub silent_for: Option<Duration>,
    /// The subscription's position once the spool is applied.
    pub received: Lsn,
    /// Has the spool anything that is not applied? That may be the only copy of a commit.
    pub has_backlog: bool,
    /// The bytes that the worker has not read.
    pub unread_bytes: u64,
    /// Does the provider wait for room in it?
    pub is_full: bool,
}

/// The position that an apply worker needs before its next transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedPosition {
    /// The pglogical node.
    pub author: String,
    /// The position in that node's WAL.
    pub position: Lsn,
    /// The time for which the worker has waited.
    pub time: Duration,
}

/// A subscription's route, and what its worker does about causal order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OrderFacts {
    /// As stored.
    pub route: Route,
    /// Has another reader consumed changes from its slot that this node still lacks?
    pub has_gap: bool,
    /// The pglogical nodes that its last worker has asked the provider to relay; `None` if it has asked for no marks.
    pub requested: Option<BTreeSet<String>>,
    /// The position that the receiver waits for, or else the worker.
    pub awaited: Option<AwaitedPosition>,
    /// Is its worker in a transaction, waiting or not?
    pub is_in_transaction: bool,
    /// The time for which its worker has run.
    pub worker_age: Duration,
    /// The receiver and spool.
    pub receiver: ReceiverFacts,
}

/// One slot on the local node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotFacts {
    /// Does somebody read it right now?
    pub active: bool,
    /// The process that serves its reader (`active_pid`).
    pub sender: Option<i32>,
    /// `wal_status`: reserved, extended, unreserved, lost.
    pub wal_status: String,
    /// WAL it retains, bytes.
    pub retained_bytes: u64,
    /// The part of that which its reader has confirmed. It is retained for transactions that were open then.
    pub pinned_bytes: u64,
    /// `confirmed_flush_lsn`.
    pub confirmed: Lsn,
    /// Has somebody else dropped and recreated the slot? Then there is a gap before it.
    pub recreated: bool,
    /// Does the slot's WAL sender block a checkpoint?
    ///
    /// A checkpoint that invalidates a slot signals the sender once, and waits for it to exit. If the sender's socket is full, the sender
    /// blocks on its last message until TCP times out. A second signal ends that wait.
    pub blocks_checkpoint: bool,
}

/// The newest heartbeat of one node that has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatFacts {
    /// The epoch under which it was written.
    pub epoch: DataEpoch,
    /// The heartbeat's number.
    pub number: u64,
    /// When its writer wrote it, by the writer's clock.
    pub sent_at: Wall,
    /// Milliseconds from sending to arrival, by the two nodes' own clocks.
    pub lag_ms: i64,
    /// When this agent first saw this number.
    pub seen_at: Mono,
}

/// One table of the user's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFacts {
    /// "schema.table", quoted where needed.
    pub name: String,
    /// Digest over columns (name, type, not null, generated) and primary key, comparable between
    /// nodes.
    pub structure: u64,
    /// Has it a primary key that pglogical can use, or the trigger that stands in for one?
    pub primary_key: bool,
    /// Is it in a replication set?
    pub replicated: bool,
    /// Sequences that feed key columns and would give the same values on two nodes, or have few left.
    pub plain_sequences: Vec<SequenceFacts>,
    /// UNLOGGED and temporary tables, foreign tables and the like can't be replicated.
    pub replicable: bool,
}

/// A trigger that fires for replicated rows as well (ENABLE ALWAYS or ENABLE REPLICA).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaTrigger {
    /// "trigger ON schema.table", quoted where needed.
    pub name: String,
    /// The statement after which it fires for local writes alone.
    pub command: String,
}

/// A sequence that feeds a key column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceFacts {
    /// "schema.sequence", quoted where needed.
    pub name: String,
    /// The column it feeds.
    pub column: String,
    /// How many values this node has left, where each node has a range of them.
    pub left: Option<i64>,
    /// Is the column narrower than bigint?
    pub narrow: bool,
}
