//! The processes that wait for a heavyweight lock. Takes no lock itself, so it is safe in a signal handler, and its
//! results may be stale.

use pgrx::pg_sys::{self, ProcSignalReason};
use std::ffi::c_int;

/// The wait event `Lock: relation`.
const RELATION_LOCK: u32 = pg_sys::PG_WAIT_LOCK | pg_sys::LockTagType::LOCKTAG_RELATION;

// Not pgrx's wrapper, which changes the stack of error handlers.
unsafe extern "C" {
    fn SendProcSignal(pid: c_int, reason: ProcSignalReason::Type, slot: c_int) -> c_int;
}

pub struct Waiter {
    pub pid: c_int,
    /// 0 if its transaction has none.
    pub xid: u32,
    /// When the wait began.
    pub since: u64,
    pub awaits_relation: bool,
}

impl Waiter {
    /// # Safety
    ///
    /// The entry must be in shared memory.
    unsafe fn read(process: *const pg_sys::PGPROC) -> Option<Waiter> {
        // SAFETY: the caller's promise. Aligned reads of these integers are atomic.
        unsafe {
            let status = (&raw const (*process).waitStatus).read_volatile();
            let waiter =
                (status == pg_sys::ProcWaitStatus::PROC_WAIT_STATUS_WAITING).then(|| Waiter {
                    pid: (&raw const (*process).pid).read_volatile(),
                    xid: (&raw const (*process).xid).read_volatile().into(),
                    since: (&raw const (*process).waitStart.value).read_volatile(),
                    awaits_relation: (&raw const (*process).wait_event_info).read_volatile()
                        == RELATION_LOCK,
                });
            waiter.filter(|waiter| waiter.pid != 0)
        }
    }

    /// If the process is part of a deadlock, its statement fails with 40P01. Otherwise nothing happens.
    pub fn request_deadlock_check(&self) {
        let reason = ProcSignalReason::PROCSIG_RECOVERY_CONFLICT_STARTUP_DEADLOCK;
        // SAFETY: sets a flag in shared memory and calls kill(), only for a process of this server.
        unsafe { SendProcSignal(self.pid, reason, -1) };
    }
}

/// This process, if it is waiting.
pub fn own_wait() -> Option<Waiter> {
    // SAFETY: the pointer is null only while the process exits.
    unsafe { Waiter::read(std::ptr::NonNull::new(pg_sys::MyProc)?.as_ptr()) }
}

pub fn all_waiters() -> impl Iterator<Item = Waiter> {
    // SAFETY: the array has so many entries, and never moves.
    unsafe {
        let (first, count) = (
            (*pg_sys::ProcGlobal).allProcs,
            (*pg_sys::ProcGlobal).allProcCount,
        );
        (0..count as usize).filter_map(move |index| Waiter::read(first.add(index)))
    }
}
