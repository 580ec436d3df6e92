//! Remembers when this node has last written rows of each table, or rows that refer to it: see `docs/design/row-check.md`.
//!
//! A replicated delete can leave an orphan, and a `TRUNCATE` a difference, only if its author hadn't seen such a write. The node
//! that has made the write notices that, so it needn't count other nodes' writes. `VALIDATE CONSTRAINT` needs those too.

use crate::mesh::{anomalies, scope, worker};
use crate::pg::{self, Call, Relation};
use pgrx::pg_sys::{self, Oid, XactEvent};
use pgrx::{PGRXSharedMemory, PgAtomic, pg_guard, pg_shmem_init};
use std::cell::Cell;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::SeqCst};

/// Tables share so many slots, which costs only a needless anomaly. OIDs come in regular steps, so it is a prime.
const SLOTS: u32 = 127;

/// Higher origins share the entry 0.
const ORIGINS: usize = 32;

/// A bit for each slot.
type Slots = u128;

#[derive(Default)]
struct Slot {
    /// The transactions that may be visible, but haven't stored their position yet.
    committing: AtomicU32,
    /// The end of the last commit record.
    committed: AtomicU64,
    /// The same for the replicated transactions of each origin.
    applied: [AtomicU64; ORIGINS],
}

struct Writes {
    slots: [Slot; SLOTS as usize],
    /// Nothing is known of the WAL before this position; 0 until an apply worker starts.
    known_from: AtomicU64,
    /// Where the last constraint of any table was created.
    constrained_at: AtomicU64,
}

impl Default for Writes {
    fn default() -> Writes {
        Writes {
            slots: std::array::from_fn(|_| Slot::default()),
            known_from: AtomicU64::new(0),
            constrained_at: AtomicU64::new(0),
        }
    }
}

// SAFETY: it has no pointers.
unsafe impl PGRXSharedMemory for Writes {}

static WRITES: PgAtomic<Writes> = pg::shared_memory::atomic(c"pgaa local writes");

thread_local! {
    /// The table that this transaction has written last, and all that it has written or its rows may refer to.
    static WRITTEN: Cell<(Oid, Slots)> = const { Cell::new((Oid::INVALID, 0)) };
    static COMMITTING: Cell<Slots> = const { Cell::new(0) };
    /// In an apply worker: the tables that it has written.
static APPLIED: Cell<(Oid, Slots)> = const { Cell::new((Oid::INVALID, 0)) };
    /// In an apply worker: see [`note_removal`].
    static REMOVED: Cell<(Oid, Slots)> = const { Cell::new((Oid::INVALID, 0)) };
}

/// Call it before those whose callbacks write rows at a commit.
pub fn install() {
    pg_shmem_init!(WRITES = Writes::default());
    pg::on_transaction(on_transaction);
}

/// Call it when an apply worker starts.
pub fn begin_tracking() {
    let position = pg::wal::insert_position();
    let known_from = &WRITES.get().known_from;
    let _ = known_from.compare_exchange(0, position, SeqCst, SeqCst);
}

/// Call it before a local transaction writes a row.
#[pg_guard]
pub extern "C-unwind" fn note_write(table: &Relation) {
    let (last, known) = WRITTEN.get();
    // A heartbeat is nearly always in transit.
    let is_ours = || scope::is_mesh_process() && table.schema() == worker::own_schema();
    if last != table.oid() && !is_ours() {
        let all = table
            .referenced_tables()
            .fold(known, |all, it| all | table_bit(it));
        WRITTEN.set((table.oid(), all | table_bit(table.oid())));
    }
}

/// Call it before an apply worker writes a row.
#[pg_guard]
pub extern "C-unwind" fn note_applied(table: &Relation) {
    let (last, known) = APPLIED.get();
    if last != table.oid() && table.schema() != worker::own_schema() {
        APPLIED.set((table.oid(), known | table_bit(table.oid())));
    }
}

/// Call it when a constraint is created. Its lock has waited for the table's writers.
#[pg_guard]
pub extern "C-unwind" fn note_constraint() {
    WRITES
        .get()
        .constrained_at
        .fetch_max(pg::wal::insert_position(), SeqCst);
}

/// `pgaa.unchecked_writes_end(relation)`
#[pg_guard]
pub extern "C-unwind" fn unchecked_writes_end(call: Call) -> pg_sys::Datum {
    let (writes, author) = (WRITES.get(), origin_entry());
    let slot = &writes.slots[(call.value(0).value() as u32 % SLOTS) as usize];
    let others = (0..ORIGINS)
        .filter(|entry| *entry != author || author == 0)
        .map(|entry| slot.applied[entry].load(SeqCst));
    let local = if pg::may_have_prepared() {
        u64::MAX
    } else {
        slot.committed.load(SeqCst)
    };
    let unchecked = others
        .fold(local, u64::max)
        .min(writes.constrained_at.load(SeqCst));
    unchecked.max(writes.known_from.load(SeqCst)).into()
}

fn origin_entry() -> usize {
    Some(worker::remote_commit().origin.into())
        .filter(|it| *it < ORIGINS)
        .unwrap_or(0)
}

/// Call it when a replicated change truncates a table, or removes a key that rows may refer to.
#[pg_guard]
pub extern "C-unwind" fn note_removal(table: Oid) {
    let (last, known) = REMOVED.get();
    if !worker::applies_for_mesh() {
        return anomalies::count_one();
    } else if last == table {
        return;
    }
    // A foreign key refers to the partitioned table.
    let parents = pg::partition_ancestors(table).into_iter();
    REMOVED.set((
        table,
        parents.fold(known | table_bit(table), |all, it| all | table_bit(it)),
    ));
}

/// Counts an anomaly if the current transaction's removals may have raced with a local write. `seen` is how far its author had
/// applied this node's WAL. Call it at the commit: by then the removals have waited for the writers that were in progress.
pub fn check_removals(seen: impl FnOnce() -> Option<u64>) {
    let (_, removed) = REMOVED.replace((Oid::INVALID, 0));
    let has_seen_all = |seen: u64| {
        // In this order: a commit stores its position before it stops counting.
        let is_seen =
            |it: &Slot| it.committing.load(SeqCst) == 0 && it.committed.load(SeqCst) <= seen;
        !pg::may_have_prepared()
            && seen >= WRITES.get().known_from.load(SeqCst)
            && slots_in(removed).all(is_seen)
    };
    if removed != 0 && !seen().is_some_and(has_seen_all) {
        anomalies::count_one();
    }
}

fn table_bit(table: Oid) -> Slots {
    1 << (table.to_u32() % SLOTS)
}

fn slots_in(mut bits: Slots) -> impl Iterator<Item = &'static Slot> {
    std::iter::from_fn(move || {
        let index = (bits != 0).then(|| bits.trailing_zeros())?;
        bits &= bits - 1;
        Some(&WRITES.get().slots[index as usize])
    })
}

fn on_transaction(event: XactEvent::Type) {
    let (_, written) = WRITTEN.replace((Oid::INVALID, 0));
    if event == XactEvent::XACT_EVENT_PRE_COMMIT {
        COMMITTING.set(written);
        slots_in(written).for_each(|slot| _ = slot.committing.fetch_add(1, SeqCst));
        return;
    }
    // After an abort this is the end of an earlier commit.
    let end = pg::wal::last_commit_end();
    for slot in slots_in(APPLIED.replace((Oid::INVALID, 0)).1) {
        slot.applied[origin_entry()].fetch_max(end, SeqCst);
    }
    for slot in slots_in(COMMITTING.take()) {
        slot.committed.fetch_max(end, SeqCst);
        slot.committing.fetch_sub(1, SeqCst);
    }
}
