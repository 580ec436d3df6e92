//! Reloads the settings in a background worker.

use pgrx::pg_sys::{self, GucContext};
use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Initially true, because a signal may have arrived before its handler was installed.
static IS_RELOAD_PENDING: AtomicBool = AtomicBool::new(true);

/// Makes this process reload its settings after `SIGHUP`.
///
/// This avoids a defect of pglogical: its workers ignore that signal, and would keep the write mode with which they started.
pub fn watch_reloads() {
    extern "C" fn on_signal(_signal: c_int) {
        IS_RELOAD_PENDING.store(true, Relaxed);
    }
    // SAFETY: the handler only sets a flag.
    unsafe { libc::signal(libc::SIGHUP, on_signal as extern "C" fn(c_int) as usize) };
}

/// Call it between two transactions.
pub fn reload_if_asked() {
    if IS_RELOAD_PENDING.swap(false, Relaxed) {
        // SAFETY: as any process does after SIGHUP.
        unsafe { pg_sys::ProcessConfigFile(GucContext::PGC_SIGHUP) }
    }
}
