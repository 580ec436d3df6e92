//! Facts about a server's disk: the transactions that retain its WAL, and damage.

use super::consumer::Consumer;
use serde::Deserialize;

/// See the module's description.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct StorageFacts {
    /// The transactions that account for most of the WAL that every slot retains, the oldest first.
    pub holders: Vec<WalHolder>,
    /// `max_slot_wal_keep_size` in bytes, whoever has set it.
    pub slot_limit_bytes: Option<u64>,
    /// Pages of the mesh's database that were read with a wrong checksum.
    pub checksum_failures: u64,
    /// Has the server module found an unknown layout of the reorder buffer?
    #[serde(default)]
    pub is_layout_unconfirmed: bool,
    /// The database with the oldest unfrozen transaction or multixact ID, and that ID's age.
    pub oldest_id: Option<(String, u64)>,
    /// Users' logical slots from before this node was resynchronised.
    pub stale_slots: Vec<String>,
    /// Users' logical slots that belong to the mesh.
    pub consumers: Vec<Consumer>,
    /// Users' subscriptions whose worker keeps failing, as quoted names.
    pub failing_subscriptions: Vec<String>,
    /// Users' subscriptions that the agent has disabled, as quoted names.
    pub stopped_subscriptions: Vec<String>,
}

/// The age of the oldest transaction or multixact ID at which PostgreSQL assigns no more.
pub const ID_AGE_MAX: u64 = i32::MAX as u64 - 3_000_000;

impl StorageFacts {
    /// Does the server refuse writes, because its IDs would wrap around?
    #[must_use]
    pub fn is_out_of_ids(&self) -> bool {
        self.oldest_id
            .as_ref()
            .is_some_and(|(_, age)| *age >= ID_AGE_MAX)
    }
}

/// An open transaction. Logical slots retain all WAL since its first write, in whichever database it runs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct WalHolder {
    /// The transaction's ID.
    pub xid: u32,
    /// Has it no session any more?
    pub is_prepared: bool,
    /// The transaction, for messages.
    pub description: String,
    /// The SQL that ends it.
    pub remedy: String,
}
