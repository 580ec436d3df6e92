//! Lets pglogical's supervisor accept barriers, for which `DROP DATABASE` and `ALTER DATABASE ... SET TABLESPACE` wait.
//!
//! The supervisor of pglogical 2.4.2, which Debian 12 has, doesn't check for interrupts while it is idle.

use crate::worker;
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

/// The longest that such a statement waits for the supervisor.
const INTERVAL_MS: c_int = 500;

/// `USER_TIMEOUT` of `utils/timeout.h`: asks for a free timer.
const ANY_TIMER: c_int = 12;

thread_local! {
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
}

// Not pgrx's wrappers, which must not run in a signal handler.
unsafe extern "C-unwind" {
    static my_wait_event_info: *const u32;
    fn ProcessProcSignalBarrier();
    fn IsTransactionOrTransactionBlock() -> bool;
    fn RegisterTimeout(timer: c_int, handler: unsafe extern "C-unwind" fn()) -> c_int;
    fn enable_timeout_every(timer: c_int, first: pg_sys::TimestampTz, interval_ms: c_int);
}

pub fn install() {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::RegisterXactCallback(Some(on_transaction), null_mut()) }
}

#[pg_guard]
extern "C-unwind" fn on_transaction(_event: pg_sys::XactEvent::Type, _argument: *mut c_void) {
    if !IS_CONNECTED.replace(true) && worker::entry_point() == Some(b"pglogical_supervisor_main") {
        // SAFETY: this process uses no other of the ten timers for extensions.
        unsafe {
            let timer = RegisterTimeout(ANY_TIMER, accept_barrier);
            enable_timeout_every(timer, pg_sys::GetCurrentTimestamp(), INTERVAL_MS);
        }
    }
}

/// Runs in the handler of `SIGALRM`.
unsafe extern "C-unwind" fn accept_barrier() {
    // SAFETY: the signal has interrupted the wait for the latch, which holds no lock and allocates nothing. The call
    // returns at once unless a barrier is pending.
    unsafe {
        let is_waiting = my_wait_event_info.read_volatile() == pg_sys::PG_WAIT_EXTENSION;
        if is_waiting && !IsTransactionOrTransactionBlock() {
            ProcessProcSignalBarrier();
        }
    }
}
