//! The processes that can run a transaction, by their places in PostgreSQL's array. Takes no lock, so the results may be stale.

use pgrx::pg_sys;

/// `MaxBackends`, which is set by the time that shared memory is requested.
pub fn count() -> usize {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::MaxBackends as usize }
}

pub(super) fn entry(place: usize) -> *mut pg_sys::PGPROC {
    // SAFETY: the array has at least so many entries, and never moves.
    unsafe { (*pg_sys::ProcGlobal).allProcs.add(place.min(count() - 1)) }
}

pub fn own_place() -> usize {
    // SAFETY: this process is in that array.
    unsafe { pg_sys::MyProc.offset_from_unsigned(entry(0)) }
}

pub fn pid_at(place: usize) -> i32 {
    // SAFETY: an aligned read of this integer is atomic.
    unsafe { (&raw const (*entry(place)).pid).read_volatile() }
}

/// 0 unless its transaction has written, and has not ended.
pub fn xid_at(place: usize) -> u32 {
    // SAFETY: an aligned read of this integer is atomic.
    unsafe { (&raw const (*entry(place)).xid).read_volatile().into() }
}

/// Sets its latch.
pub fn wake(place: usize) {
    // SAFETY: a latch in shared memory stays valid after its process has exited.
    unsafe { pg_sys::SetLatch(&raw mut (*entry(place)).procLatch) }
}

/// Is this a process of the server?
pub fn exists(pid: i32) -> bool {
    // SAFETY: the function takes its own lock.
    !unsafe { pg_sys::BackendPidGetProc(pid) }.is_null()
}

pub fn is_autovacuum(pid: i32) -> bool {
    // SAFETY: the function takes its own lock, and its result is null or in shared memory.
    unsafe { pg_sys::BackendPidGetProc(pid).as_ref() }
        .is_some_and(|it| u32::from(it.statusFlags) & pg_sys::PROC_IS_AUTOVACUUM != 0)
}
