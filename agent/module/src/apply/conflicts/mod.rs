//! Stores conflicts in the transaction that applies them: see `docs/design/conflicts.md`.
//!
//! Entries wait in memory, and are stored between two changes or before the commit. So a rollback can drop them there.

mod entry;

pub use entry::{RowConflict, describe_conflicting};

use super::refusal::Reason;
use super::transaction::{self, Change};
use crate::mesh::json::{self, Json};
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::rule::Action;
use crate::mesh::{anomalies, own_table, worker};
use crate::pg::scratch::Scratch;
use crate::pg::{self, Row};
use crate::rows::shape::Shape;
use pgrx::pg_sys::{self, XactEvent};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::take;

/// One call stores about so many bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Routine updates are stored at most this often.
const ROUTINE_EVERY_US: u64 = 10_000_000;

/// The updates that were no conflicts, of many transactions.
#[derive(Default)]
struct Routine {
    /// The counts, by table, origin of the updates and origin of the rows.
    counts: BTreeMap<(u32, [u16; 2]), (Shape, u64)>,
    stored_at: pg_sys::TimestampTz,
}

thread_local! {
    static ROUTINE: RefCell<Routine> = RefCell::default();
    static FEEDS: Cell<(bool, pg_sys::TimestampTz)> = const { Cell::new((false, 0)) };
}

/// Call it after all others whose callbacks must see what this one writes before a commit.
pub fn install() {
    pg::on_transaction(on_transaction);
}

/// Records or queues a change that has met a row, as its verdict says.
pub fn note_conflict(meeting: &RowConflict<'_>) {
    if meeting.verdict.is_queued {
        add_anomaly(|| entry::for_conflict(meeting));
    } else if meeting.verdict.is_recorded {
        add_settled(|| entry::for_conflict(meeting));
    }
}

/// Records a change that has found no row with its key. `is_new_key_taken` is true if a row already has the key that the change would have
/// set.
pub fn note_missing(action: Action, remote: Row, is_new_key_taken: bool) {
    add_anomaly(|| entry::for_missing_row(action, remote, is_new_key_taken));
}

/// Records and queues a change that was not written. `shape` is `None` if its table is missing.
pub fn note_refused(change: &Change, shape: Option<&Shape>, reason: &Reason) {
    add_anomaly(|| entry::for_refused_row(change, shape, reason));
}

/// Queues rows for comparison.
pub fn queue_rows<'a>(rows: impl Iterator<Item = Row<'a>>) {
    add_anomaly(|| entry::for_queued_rows(rows));
}

/// Notes a row in which concurrent changes have met without a conflict.
pub fn note_merged(row: Row, is_insert: bool) {
    add_settled(|| entry::for_merged_row(row, is_insert));
}

/// Does this node have the slot of a feed? The answer is at most a second old.
pub fn has_feeds() -> bool {
    let now = pg::now();
    if now.abs_diff(FEEDS.get().1) > 1_000_000 {
        FEEDS.set((own_table::has_rows(c"feed_slot"), now));
    }
    FEEDS.get().0
}

/// Adds an entry after which the nodes may differ.
fn add_anomaly(entry: impl FnOnce() -> Json) {
    if worker::applies_for_mesh() {
        anomalies::count_one();
        transaction::with_current(|current| current.has_anomaly = true);
    }
    add_settled(entry);
}

/// The agent's sessions queue their rows themselves.
fn add_settled(entry: impl FnOnce() -> Json) {
    if !worker::applies_for_mesh() {
        return;
    }
    let entry = with_own_memory(entry);
    transaction::with_current(|current| {
        current.record_bytes += entry.len();
        current.records.push(entry);
    });
}

/// How many entries wait.
pub fn pending_count() -> usize {
    transaction::with_current(|current| current.records.len())
}

/// Drops all but the first `count` entries, after their changes were rolled back.
pub fn forget_since(count: usize) {
    transaction::with_current(|current| current.records.truncate(count));
}

/// Counts a routine update of a row from this origin.
pub fn count_routine(row: Row, origin: u16) {
    let key = (
        row.table().oid().into(),
        [worker::remote_commit().origin, origin],
    );
    let count = |routine: &mut Routine| routine.counts.get_mut(&key).map(|(_, count)| *count += 1);
    if ROUTINE.with_borrow_mut(count).is_none() {
        let shape = Shape::of(row.table());
        ROUTINE.with_borrow_mut(|routine| routine.counts.insert(key, (shape, 1)));
    }
}

/// Limits the memory of a large transaction. Call it only as the worker's own role, and outside of subtransactions.
pub fn store_if_many() {
    if transaction::with_current(|current| current.record_bytes > BATCH_BYTES) {
        store_pending();
    }
}

fn on_transaction(event: XactEvent::Type) {
    if !worker::applies_for_mesh() {
        return;
    }
    if event == XactEvent::XACT_EVENT_PRE_COMMIT {
        store_routine();
        store_pending();
    } else if transaction::try_with(|current| Some(take(&mut current.has_anomaly))) == Some(true) {
        // The agent can read the entries only now.
        anomalies::count_one();
    }
}

/// A heartbeat commits each second, so no count waits for long.
fn store_routine() {
    if ROUTINE.with_borrow(|routine| routine.counts.is_empty()) {
        return;
    }
    let now = pg::now();
    // The clock may have been set back. pglogical's own transactions must not begin to write.
    if now.abs_diff(ROUTINE.with_borrow(|routine| routine.stored_at)) >= ROUTINE_EVERY_US
        && pg::has_written()
    {
        let counts = ROUTINE
            .replace(Routine {
                stored_at: now,
                ..Routine::default()
            })
            .counts
            .into_iter();
        call_recorder(counts.map(|((_, origins), (shape, count))| {
            entry::for_routine_updates(&shape, origins, count)
        }));
    }
}

fn store_pending() {
    let records = transaction::with_current(|current| {
        current.record_bytes = 0;
        take(&mut current.records)
    });
    if !records.is_empty() {
        call_recorder(records.into_iter());
    }
}

/// A database that isn't migrated yet has no such function. Its migration queues all tables.
fn call_recorder(mut entries: impl Iterator<Item = Json>) {
    let Some(function) = find_own_function(c"record_conflicts", &[pg_sys::TEXTOID]) else {
        return;
    };
    loop {
        let (mut batch, mut size) = (Vec::new(), 0);
        while size < BATCH_BYTES
            && let Some(entry) = entries.next()
        {
            size += entry.len();
            batch.push(entry);
        }
        if batch.is_empty() {
            return;
        }
        // SAFETY: the function takes a text, and returns void.
        with_own_memory(|| _ = unsafe { call_with(function, &[json::datum(&json::array(batch))]) });
    }
}

/// Frees what PostgreSQL allocates during the work.
fn with_own_memory<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: the results are Rust's own values.
    unsafe { Scratch::new(c"pgaa conflicts").run(work) }
}
