//! The validated settings that decisions depend on.

use crate::backup::BackupPolicy;
use crate::clock::ClockPolicy;
use crate::failover::durability::DurabilityPolicy;
use crate::ids::Name;
use crate::wal_guard::SlotPolicy;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The operator's validated settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// `cluster.replace_after_s`: after which silence a new machine takes a member's place.
    pub replace_after: Option<Duration>,
    /// The cluster's name; the same on every node.
    pub cluster_name: Name,
    /// The one database that is replicated.
    pub database: String,
    /// How many nodes found the cluster; at least 1.
    pub expect: u16,
    /// How many nodes the servers are sized for.
    pub max_nodes: u16,
    /// Where founding peers are found.
    pub founding_set: FoundingSet,
    /// The time for which empty founders block client connections while a founding member is missing.
    pub founding_wait: Duration,
    /// pglogical's conflict policy.
    pub conflict_resolution: ConflictResolution,
    /// Schemas whose tables never enter the replication set, beside our own and pglogical's.
    pub excluded_schemas: Vec<String>,
    /// The limits of retained WAL.
    pub slots: SlotPolicy,
    /// The requirements for clocks.
    pub clock: ClockPolicy,
    /// The preferred backup owners, and the limit of unarchived WAL.
    pub backup: BackupPolicy,
    /// How many nodes have a commit before it returns.
    pub durability: DurabilityPolicy,
    /// Does this node only vote, without PostgreSQL?
    pub is_witness: bool,
}

/// The nodes that may found the cluster together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundingSet {
    /// Exactly the nodes at these addresses (`bootstrap_expect` of them).
    Addresses(Vec<SocketAddr>),
    /// Any `bootstrap_expect` nodes, under the stated condition that fewer than 2 x `bootstrap_expect` machines
    /// start before the founding: two sets of that size then share a node, and a node promises
    /// itself to one candidate at a time.
    Any,
}

/// The policy for a row that two nodes have changed concurrently. The node whose commit was the later one notices it,
/// when the older row arrives there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "snake_case")]
pub enum ConflictResolution {
    /// The later one.
    #[default]
    LastUpdateWins,
    /// The row that arrives: the older one.
    ApplyRemote,
    /// The row of the node that notices it, which is the later one.
    KeepLocal,
    /// Nothing more of the other node is applied there until a person has decided.
    Error,
}

impl ConflictResolution {
    /// The word in the configuration.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            ConflictResolution::LastUpdateWins => "last_update_wins",
            ConflictResolution::ApplyRemote => "apply_remote",
            ConflictResolution::KeepLocal => "keep_local",
            ConflictResolution::Error => "error",
        }
    }

    /// Does it take more than to keep the later row?
    #[must_use]
    pub fn needs_older_row(self) -> bool {
        matches!(
            self,
            ConflictResolution::ApplyRemote | ConflictResolution::Error
        )
    }
}
