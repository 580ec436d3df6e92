//! Keeps a transaction that fails at its commit from advancing its replication origin.
//!
//! Since PostgreSQL 16 an abort advances the origin to the position that the process has set. pglogical and the agent set
//! the end of the remote transaction just before they commit, so a deferred check or a signal would skip that transaction.

use pgrx::pg_sys;
use std::cell::Cell;
use std::ffi::c_int;

static mut NEXT: pg_sys::emit_log_hook_type = None;

thread_local! {
    static IS_GUARDED: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::emit_log_hook;
        pg_sys::emit_log_hook = Some(on_message);
    }
}

/// For a process of the mesh, once it is connected: callbacks run in reverse order, so this one precedes the abort.
pub fn guard() {
    IS_GUARDED.set(true);
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::before_shmem_exit(Some(on_exit), 0.into()) }
}

unsafe extern "C-unwind" fn on_exit(_code: c_int, _argument: pg_sys::Datum) {
    // SAFETY: sets a variable of this process.
    unsafe { pg_sys::replorigin_session_origin_lsn = 0 }
}

/// A session reports an error before it aborts. Errors that are caught don't come here.
unsafe extern "C-unwind" fn on_message(message: *mut pg_sys::ErrorData) {
    // SAFETY: sets a variable of this process, and passes the message on.
    unsafe {
        if IS_GUARDED.get() && (*message).elevel >= pg_sys::PGERROR as c_int {
            pg_sys::replorigin_session_origin_lsn = 0;
        }
        if let Some(next) = NEXT {
            next(message);
        }
    }
}
