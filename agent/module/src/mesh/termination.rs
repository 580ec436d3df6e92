//! Lets a background worker notice `SIGTERM` while it waits in our code.

use std::ffi::c_int;
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

static IS_TERMINATED: AtomicBool = AtomicBool::new(false);
static NEXT_HANDLER: AtomicUsize = AtomicUsize::new(0);

/// pglogical's handler of `SIGTERM` only sets a flag, which newer builds don't export. So this one precedes it.
pub fn watch_termination() {
    // SAFETY: keeps the flags and mask of the handler that pglogical has installed, and calls that one.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGTERM, null(), &mut action);
        NEXT_HANDLER.store(action.sa_sigaction, SeqCst);
        action.sa_sigaction = on_termination as extern "C" fn(c_int) as usize;
        libc::sigaction(libc::SIGTERM, &action, null_mut());
    }
}

/// Has the signal come since [`watch_termination`]?
pub fn is_terminated() -> bool {
    IS_TERMINATED.load(SeqCst)
}

extern "C" fn on_termination(signal: c_int) {
    IS_TERMINATED.store(true, SeqCst);
    let next = NEXT_HANDLER.load(SeqCst);
    if ![libc::SIG_DFL, libc::SIG_IGN].contains(&next) {
        // SAFETY: PostgreSQL's handlers take the signal's number.
        unsafe { std::mem::transmute::<usize, extern "C" fn(c_int)>(next)(signal) }
    }
}
