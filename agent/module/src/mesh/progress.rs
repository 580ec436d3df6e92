//! Tracks in shared memory how far each other node's transactions are visible here, and waits for more.
//!
//! PostgreSQL advances an origin before the commit is visible, and not at all for a transaction without rows.

use crate::pg;
use crate::pg::shared_memory::{self, Area};
use pgrx::pg_sys;
use std::ffi::{c_long, c_void};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering::SeqCst};

/// Origins share these, so that a commit wakes few processes that wait for another one.
const SIGNALS: usize = 16;

#[repr(C)]
struct OriginProgress {
    /// While a commit is in progress, the position before it plus one; else 0.
    committing: AtomicU64,
    /// How far the origin's own stream has come, by its marks.
    reached: AtomicU64,
    /// Where its slot starts, if its last worker has found a gap before that; else 0.
    gap_end: AtomicU64,
    /// The local ID of its last transaction that has begun to commit; 0 if there was none.
    last_xid: AtomicU32,
    times: CommitTimes,
}

/// See `rows/backdated.rs`.
#[repr(C)]
pub struct CommitTimes {
    /// The origin's latest commit time; for this node only up to the server's start. 0 until it is looked up.
    pub latest_at: AtomicI64,
    /// The furthest position of a backdated commit.
    pub backdated_until: AtomicU64,
}

#[repr(C)]
struct Shared {
    signals: [pg_sys::ConditionVariable; SIGNALS],
    /// The end of the last applied commit in this server's WAL.
    applied_end: AtomicU64,
    origins: [OriginProgress; 1 << u16::BITS],
}

static mut SHARED: *mut Shared = null_mut();

pub fn install() {
    // SAFETY: only the postmaster runs. Zeros are valid for all fields.
    let initialise = |area: *mut c_void| unsafe {
        SHARED = area.cast();
        (0..SIGNALS as u16)
            .for_each(|origin| pg_sys::ConditionVariableInit(condition_variable(origin)));
    };
    shared_memory::reserve(Area {
        name: c"pgaa progress",
        size: size_of::<Shared>,
        initialise,
    });
}

fn of_origin(origin: u16) -> &'static OriginProgress {
    // SAFETY: every process that connects to a database has the shared memory, and the fields are atomic.
    unsafe { &(*SHARED).origins[usize::from(origin)] }
}

pub fn commit_times(origin: u16) -> &'static CommitTimes {
    &of_origin(origin).times
}

fn condition_variable(origin: u16) -> *mut pg_sys::ConditionVariable {
    // SAFETY: only computes an address in the shared memory.
    unsafe { &raw mut (*SHARED).signals[usize::from(origin) % SIGNALS] }
}

fn applied_end() -> &'static AtomicU64 {
    // SAFETY: as in `of`.
    unsafe { &(*SHARED).applied_end }
}

/// The origin's own position, which a commit in progress may have advanced.
pub fn committed_position(origin: u16) -> u64 {
    pg::origin_progress(origin, false)
}

/// A new snapshot sees all transactions of the origin up to here.
pub fn visible_position(origin: u16) -> u64 {
    // In this order: a commit sets `committing` before it advances the origin.
    let committed = committed_position(origin);
    let visible = match of_origin(origin).committing.load(SeqCst) {
        0 => committed,
        before => committed.min(before - 1),
    };
    visible.max(of_origin(origin).reached.load(SeqCst))
}

/// A snapshot that sees this local transaction also sees all commits up to any earlier [`visible_position`]. 0 means that any snapshot does.
pub fn last_xid(origin: u16) -> u32 {
    of_origin(origin).last_xid.load(SeqCst)
}

/// Once this server's WAL is on disk up to here, no crash takes back what [`visible_position`] has returned.
pub fn durable_at() -> u64 {
    applied_end().load(SeqCst)
}

/// Afterwards no crash takes back what [`visible_position`] has returned.
pub fn flush_visible() {
    // SAFETY: the position is the end of a record, or 0.
    unsafe { pg_sys::XLogFlush(durable_at()) }
}

/// Only the holder of the origin calls it, and [`end_commit`] afterwards.
pub fn begin_commit(origin: u16, before: u64) {
    if pg::has_written() {
        of_origin(origin).last_xid.store(pg::current_xid(), SeqCst);
    }
    of_origin(origin).committing.store(before + 1, SeqCst);
}

/// `local_end`: the end of the commit record, or 0 after an abort.
pub fn end_commit(origin: u16, local_end: u64) {
    applied_end().fetch_max(local_end, SeqCst);
    of_origin(origin).committing.store(0, SeqCst);
    wake_waiters(origin);
}

pub fn advance_to(origin: u16, position: u64) {
    of_origin(origin).reached.fetch_max(position, SeqCst);
    wake_waiters(origin);
}

pub fn set_gap_end(origin: u16, position: u64) {
    of_origin(origin).gap_end.store(position, SeqCst);
}

/// A relay closes a gap by advancing the origin beyond it.
pub fn has_gap(origin: u16) -> bool {
    committed_position(origin) < of_origin(origin).gap_end.load(SeqCst)
}

/// Runs `wait`, during which progress of the origin sets this process's latch.
pub fn while_listening<T>(origin: u16, wait: impl FnOnce() -> T) -> T {
    // SAFETY: the variable is initialised. After an error the exit cancels the sleep.
    unsafe { pg_sys::ConditionVariablePrepareToSleep(condition_variable(origin)) };
    let result = wait();
    // SAFETY: the same.
    unsafe { pg_sys::ConditionVariableCancelSleep() };
    result
}

pub fn wake_waiters(origin: u16) {
    // SAFETY: the variable is initialised, and the function raises no error.
    unsafe { pg_sys::ConditionVariableBroadcast(condition_variable(origin)) }
}

/// Waits until a position is visible, for `time_ms` at most. Returns whether it is.
pub fn await_visible(origin: u16, position: u64, time_ms: i64) -> bool {
    wait_until(origin, time_ms, || visible_position(origin) >= position)
}

fn wait_until(origin: u16, time_ms: i64, condition: impl Fn() -> bool) -> bool {
    // SAFETY: the usual loop around a condition variable. After an error the abort cancels the sleep.
    unsafe {
        let start = pg::now();
        pg_sys::ConditionVariablePrepareToSleep(condition_variable(origin));
        let holds = loop {
            let left_ms = time_ms - (pg::now() - start).abs() / 1000;
            let holds = condition();
            if holds || left_ms <= 0 {
                break holds;
            }
            let timeout = left_ms.min(i32::MAX.into()) as c_long;
            pg_sys::ConditionVariableTimedSleep(
                condition_variable(origin),
                timeout,
                pg_sys::PG_WAIT_EXTENSION,
            );
        };
        pg_sys::ConditionVariableCancelSleep();
        holds
    }
}
