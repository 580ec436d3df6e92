//! The notifications that the current transaction will send, whoever has asked for them.

use pgrx::pg_sys::ffi::pg_guard_ffi_boundary;
use pgrx::{PgTryBuilder, pg_sys};

unsafe extern "C-unwind" {
    fn AtPrepare_Notify();
    fn AtAbort_Notify();
}

/// Has it run `NOTIFY`, `LISTEN` or `UNLISTEN`? PostgreSQL tells that only by refusing to prepare it.
pub fn are_pending() -> bool {
    // SAFETY: the function does nothing but raise that error, so there is nothing to roll back.
    let check = || unsafe { pg_guard_ffi_boundary(|| AtPrepare_Notify()) };
    // SAFETY: a variable of this process.
    unsafe {
        let memory = pg_sys::CurrentMemoryContext;
        let found = PgTryBuilder::new(|| {
            check();
            false
        })
        .catch_others(|_| true)
        .execute();
        pg_sys::CurrentMemoryContext = memory;
        found
    }
}

/// Drops them. Call it at the top level of a transaction, in a process that doesn't listen.
pub fn discard() {
    // SAFETY: the function only forgets two lists, and raises no error.
    unsafe { AtAbort_Notify() }
}

/// How full the server's queue is, from 0 to 1.
pub fn queue_usage() -> f64 {
    // SAFETY: the function takes no argument, and returns a float8.
    unsafe { pgrx::direct_function_call(pg_sys::pg_notification_queue_usage, &[]) }.unwrap_or(0.0)
}
