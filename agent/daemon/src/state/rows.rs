//! The row check and comparisons.

use pgaa_core::ids::NodeId;
use pgaa_core::rows::{RowValues, RowsView};
use pgaa_core::time::Mono;
use pgaa_core::verify::Key;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::futures::Notified;
use tokio::sync::watch::Ref;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

/// Requests for rows that this server works on at once. Each takes a session.
const READINGS_MAX: usize = 4;

/// Requests for rows in flight to one member. The rest of its connection's streams stays free for leases and pings.
const CALLS_MAX: usize = 24;

/// Names of tables that are remembered. Forgetting them only delays repairs by a round.
const NAMES_MAX: usize = 100_000;

/// A large row, as another node has it.
#[derive(Debug)]
pub struct LargeRow {
    pub version: (String, NodeId, Key, u32),
    pub values: RowValues,
    pub since: Mono,
}

#[derive(Default)]
pub struct RowState {
    /// How many comparisons operators have started since the agent did.
    comparisons: AtomicU64,
    /// The large row that is being repaired here, one at a time.
    large_row: tokio::sync::Mutex<Option<LargeRow>>,
    view: watch::Sender<RowsView>,
    pub leases: parking_lot::Mutex<pgaa_core::rows::CollisionLeases>,
    settled: watch::Sender<Option<Mono>>,
    rows_aside: watch::Sender<Vec<(String, i64)>>,
    /// Notified when rows are queued for comparison.
    queued: Notify,
    /// For each name, the OID of the table that the row check has found under it, and since when.
    names: parking_lot::Mutex<BTreeMap<String, (Option<u32>, Mono)>>,
    /// By the node that answers; `None` stands for this server.
    slots: parking_lot::Mutex<BTreeMap<Option<NodeId>, Arc<Semaphore>>>,
}

impl RowState {
    /// Call it after rows were read under this name.
    pub fn note_table(&self, name: &str, oid: Option<u32>, now: Mono) {
        let mut names = self.names.lock();
        if names.len() > NAMES_MAX {
            names.clear();
        }
        if names.get(name).is_none_or(|(known, _)| *known != oid) {
            names.insert(name.to_owned(), (oid, now));
        }
    }

    /// Was this table known under this name before a reading began? Otherwise the nodes may have read different tables.
    pub fn is_same_table(&self, name: &str, oid: Option<u32>, read_at: Mono) -> bool {
        let known = self.names.lock().get(name).copied();
        known.is_some_and(|(known, since)| known == oid && since <= read_at)
    }

    /// Waits until this server may work on another request. The holder must not wait for a member.
    pub async fn reading_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.slot(None, READINGS_MAX).await
    }

    /// Waits until another request may be sent to this member.
    pub async fn call_slot(&self, member: NodeId) -> Option<OwnedSemaphorePermit> {
        self.slot(Some(member), CALLS_MAX).await
    }

    async fn slot(&self, of: Option<NodeId>, count: usize) -> Option<OwnedSemaphorePermit> {
        let new = || Arc::new(Semaphore::new(count));
        let slots = Arc::clone(self.slots.lock().entry(of).or_insert_with(new));
        slots.acquire_owned().await.ok()
    }

    /// Returns the number of a new comparison.
    pub fn begin_comparison(&self) -> u64 {
        self.comparisons.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Rows that don't fit schema changes of other nodes, and wait for people: how many of which table.
    pub fn rows_aside(&self) -> Ref<'_, Vec<(String, i64)>> {
        self.rows_aside.borrow()
    }

    pub fn set_rows_aside(&self, rows_aside: Vec<(String, i64)>) {
        self.rows_aside.send_replace(rows_aside);
    }

    pub fn newest_comparison(&self) -> u64 {
        self.comparisons.load(Ordering::Relaxed)
    }

    pub async fn lock_large_row(&self) -> tokio::sync::MutexGuard<'_, Option<LargeRow>> {
        self.large_row.lock().await
    }

    /// How the row check stands.
    pub fn view(&self) -> Ref<'_, RowsView> {
        self.view.borrow()
    }

    pub fn update_view(&self, update: impl FnOnce(&mut RowsView) -> bool) -> bool {
        self.view.send_if_modified(update)
    }

    /// See [`pgaa_core::observed::Observed::settled`].
    pub fn settled(&self) -> Ref<'_, Option<Mono>> {
        self.settled.borrow()
    }

    pub fn set_settled(&self, settled: Option<Mono>) {
        self.settled.send_replace(settled);
    }

    pub fn notify_queued(&self) {
        self.queued.notify_one();
    }

    pub fn queued(&self) -> Notified<'_> {
        self.queued.notified()
    }
}
