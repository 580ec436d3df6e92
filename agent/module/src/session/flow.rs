//! Delays an application's commit while a subscriber falls behind: see `docs/design/flow-control.md`.

use crate::mesh::flow::{self, now_us};
use crate::mesh::scope;
use crate::pg::{self, Call, Relation};
use pgrx::pg_sys::{self, XactEvent};
use pgrx::{IntoDatum, pg_getarg, pg_guard};
use std::cell::Cell;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::Relaxed;

/// The shortest and the longest delay of a commit.
const DELAY_MIN_NS: u64 = 1_000_000;
const DELAY_MAX_NS: u64 = 5_000_000_000;

/// Writers may be so far ahead of the limit without a delay.
const BURST_NS: u64 = 20_000_000;

/// The interval between two checks for a cancellation.
const SLICE_MS: u64 = 50;

thread_local! {
    /// The WAL records that this process had written when its last transaction ended.
    static RECORDS_BEFORE: Cell<u64> = const { Cell::new(0) };
    /// Stands for the set of tables that it has written since.
    static KIND: Cell<u64> = const { Cell::new(0) };
    /// Has it prepared a transaction since? The next commit pays for that, which is normally its `COMMIT PREPARED`.
    static HAS_PREPARED: Cell<bool> = const { Cell::new(false) };
    /// The kind and the records of the transaction that has just committed.
    static OWED: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
    /// The delays that were too short to sleep.
    static CARRIED_NS: Cell<u64> = const { Cell::new(0) };
}

/// Call it before the others whose callbacks complete a commit: the first one runs last.
pub fn install() {
    pg::on_transaction(on_transaction);
    pg::on_locks_released(|_| {
        if let Some((kind, records)) = OWED.take() {
            delay_commit(kind, records);
        }
    });
}

/// Call it before a row is written.
pub fn note_write(table: &Relation) {
    if !table.is_temporary() {
        // Three bits of a Bloom filter, by Fibonacci hashing.
        let hash = u64::from(table.oid().to_u32()).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let bits = [58, 52, 46].map(|shift| 1 << (hash >> shift & 63));
        KIND.set(KIND.get() | bits[0] | bits[1] | bits[2]);
    }
}

fn on_transaction(event: XactEvent::Type) {
    match event {
        XactEvent::XACT_EVENT_PREPARE => return HAS_PREPARED.set(true),
        XactEvent::XACT_EVENT_COMMIT | XactEvent::XACT_EVENT_ABORT => {}
        _ => return,
    }
    // SAFETY: copies variables of this process.
    let (total, process) =
        unsafe { (pg_sys::pgWalUsage.wal_records as u64, pg_sys::MyBackendType) };
    let records = total.saturating_sub(RECORDS_BEFORE.replace(total));
    let (kind, has_prepared) = (KIND.take(), HAS_PREPARED.take());
    let is_writer = matches!(
        process,
        pg_sys::BackendType::B_BACKEND | pg_sys::BackendType::B_BG_WORKER
    );
    if event == XactEvent::XACT_EVENT_COMMIT
        && is_writer
        && (has_prepared || pg::has_written())
        && !scope::is_mesh_process()
        && flow::shared_state().database.load(Relaxed) == pg::database_oid().to_u32()
    {
        log_commit(kind, records);
        OWED.set(Some((kind, records)));
    }
}

fn log_commit(kind: u64, records: u64) {
    let shared = flow::shared_state();
    let logged = shared.logged_commit(shared.commits.fetch_add(1, Relaxed));
    // `COMMIT PREPARED` also sets this position.
    logged.end.store(pg::wal::last_commit_end(), Relaxed);
    logged.kind.store(kind, Relaxed);
    logged.records.store(records, Relaxed);
    shared.records.fetch_add(records, Relaxed);
}

/// The transaction is visible and has released its locks. It can't fail any more, so an interrupt only ends the delay.
fn delay_commit(kind: u64, records: u64) {
    let (shared, began) = (flow::shared_state(), now_us());
    let costs = shared
        .limiting_senders(began)
        .map(|it| it.cost_ns(kind, records));
    let Some(cost_ns @ 1..) = costs.max() else {
        return;
    };
    let now_ns = began * 1000;
    let after = |paid_ns: u64| {
        paid_ns
            .max(now_ns)
            .saturating_add(cost_ns)
            .min(now_ns + DELAY_MAX_NS)
    };
    let paid_ns = shared.paid_at_ns.update(Relaxed, Relaxed, after);
    // The delayed sessions share the rate equally, so a small commit doesn't queue behind a large one.
    let sessions = shared.delayed.fetch_add(1, Relaxed) + 1;
    let wait_ns = (after(paid_ns) - now_ns)
        .saturating_sub(BURST_NS)
        .min(cost_ns.saturating_mul(sessions))
        + CARRIED_NS.take();
    CARRIED_NS.set(wait_ns % DELAY_MIN_NS);
    let mut now = began;
    // SAFETY: reads variables of this process. The wait uses no latch.
    unsafe {
        while let left_ms @ 1.. = (began + wait_ns / 1000).saturating_sub(now) / 1000
            && shared.slowest_sender(now).is_some()
            && (&raw const pg_sys::QueryCancelPending).read_volatile() == 0
            && (&raw const pg_sys::ProcDiePending).read_volatile() == 0
        {
            // An exit here would try to abort the committed transaction, and panic.
            let events = pg_sys::WL_TIMEOUT | pg_sys::WL_POSTMASTER_DEATH;
            let occurred = pg_sys::WaitLatch(
                null_mut(),
                events as _,
                left_ms.min(SLICE_MS) as _,
                pg_sys::PG_WAIT_EXTENSION,
            );
            now = now_us();
            if occurred.cast_unsigned() & pg_sys::WL_POSTMASTER_DEATH != 0 {
                break;
            }
        }
    }
    shared.delayed.fetch_sub(1, Relaxed);
    shared.delay_us.fetch_add(now - began, Relaxed);
}

/// `pgaa.control_flow(max_lag_s, senders)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn control_flow(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let (shared, max_lag_s) = (flow::shared_state(), call.value(0).value() as u32);
    // SAFETY: the argument is an int4[] without nulls.
    let pids = unsafe { pg_getarg::<Vec<i32>>(call.as_ptr(), 1) }.filter(|_| max_lag_s > 0);
    shared.database.store(pg::database_oid().to_u32(), Relaxed);
    shared.max_lag_s.store(max_lag_s, Relaxed);
    let pids = pids.into_iter().flatten().chain(std::iter::repeat(0));
    for (sender, pid) in shared.senders.iter().zip(pids) {
        if sender.pid.swap(pid, Relaxed) != pid {
            sender.until_us.store(0, Relaxed);
        }
    }
    let slowest = shared.slowest_sender(now_us());
    let (pid, lag_ms) = slowest.map_or((0, 0), |it| {
        (
            it.pid.load(Relaxed).unsigned_abs().into(),
            it.lag_ms.load(Relaxed),
        )
    });
    let numbers = [
        shared.commits.load(Relaxed),
        shared.delay_us.load(Relaxed),
        pid,
        lag_ms,
    ];
    call.result(numbers.map(u64::cast_signed).to_vec().into_datum())
}
