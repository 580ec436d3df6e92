//! A periodic timer of PostgreSQL. Its handler runs in that of `SIGALRM`. An error in a client's session disables it.

use crate::pg;
use pgrx::pg_sys;
use std::ffi::c_int;

/// `USER_TIMEOUT` of `utils/timeout.h`, or a later number: asks for a free timer.
const ANY_TIMER: c_int = 16;

unsafe extern "C-unwind" {
    fn RegisterTimeout(timer: c_int, handler: unsafe extern "C-unwind" fn()) -> c_int;
    fn enable_timeout_every(timer: c_int, first: pg_sys::TimestampTz, interval_ms: c_int);
    fn disable_timeout(timer: c_int, keeps_indicator: bool);
    fn get_timeout_active(timer: c_int) -> bool;
}

pub struct Timer(c_int);

impl Timer {
    /// Extensions share ten timers in each process.
    ///
    /// # Safety
    ///
    /// The handler must be safe in a signal handler.
    pub unsafe fn new(handler: unsafe extern "C-unwind" fn()) -> Timer {
        // SAFETY: the caller's promise.
        Timer(unsafe { RegisterTimeout(ANY_TIMER, handler) })
    }

    /// Does nothing if it runs already.
    pub fn start(&self, interval_ms: c_int) {
        // SAFETY: the timer is registered.
        unsafe {
            if !get_timeout_active(self.0) {
                let first = pg::now() + i64::from(interval_ms) * 1000;
                enable_timeout_every(self.0, first, interval_ms);
            }
        }
    }

    pub fn stop(&self) {
        // SAFETY: the timer is registered.
        unsafe { disable_timeout(self.0, false) }
    }
}
