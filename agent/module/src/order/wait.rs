//! An apply worker's wait for another node's transactions. The deadlock detector can't see it, so the worker waits outside of any
//! transaction, without a lock or a snapshot.

use super::mark::Node;
use super::origins::{self, Origin};
use super::progress;
use pgrx::pg_sys;
use std::ffi::{CString, c_int};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

/// How often a waiting worker checks whether it has to end, and whether it still subscribes to the awaited node.
const CHECK_MS: i64 = 100;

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

/// The origin of a node, if this one has to get its transactions from elsewhere.
fn awaitable(node: Node) -> Option<Origin> {
    origins::by_node(node).filter(|origin| origin.number != 0 && !origin.is_waived)
}

/// Returns when a position of a node is visible here, or is no longer expected. Call it between two transactions.
pub fn until_applied(node: Node, position: u64) {
    let is_missing = |origin: &Origin| progress::visible(origin.number) < position;
    let Some(mut origin) = awaitable(node).filter(is_missing) else {
        return;
    };
    progress::announce_wait(origin.number, position);
    // SAFETY: sets a variable of this process. The agent reads it as the start of the wait.
    unsafe { pg_sys::SetCurrentStatementStartTimestamp() };
    let mut is_reported = false;
    while !sleep(origin, position) {
        if !std::mem::replace(&mut is_reported, true) {
            let (high, low) = (position >> 32, position as u32);
            report(format!(
                "waiting for pgaa_{node:08x} to reach {high:X}/{low:X}"
            ));
        }
        origins::read();
        match awaitable(node) {
            Some(current) => origin = current,
            None => break,
        }
    }
    if is_reported {
        report(String::new());
    }
}

/// Returns whether the position is visible.
fn sleep(origin: Origin, position: u64) -> bool {
    if is_terminated() {
        // SAFETY: no transaction is open.
        unsafe { pg_sys::proc_exit(0) };
    }
    progress::await_visible(origin.number, position, CHECK_MS)
}

/// Sets `pg_stat_activity.query`, where the agent reads it.
fn report(activity: String) {
    let activity = CString::new(activity).unwrap_or_default();
    // SAFETY: PostgreSQL copies the string. The parameter is a variable of this process.
    unsafe {
        pg_sys::pgstat_track_activities = true;
        pg_sys::pgstat_report_activity(pg_sys::BackendState::STATE_RUNNING, activity.as_ptr());
    }
}
