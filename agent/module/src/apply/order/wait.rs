//! An apply worker's wait for another node's transactions. The deadlock detector can't see it, so the worker waits outside of any
//! transaction, without a lock or a snapshot.

use crate::apply::deadlock;
use crate::mesh::mark::Node;
use crate::mesh::origins::{self, Origin};
use crate::mesh::progress;
use crate::mesh::termination::is_terminated;
use pgrx::pg_sys;
use std::ffi::CString;

/// How often a waiting worker checks whether it has to end, and whether it still subscribes to the awaited node.
const CHECK_MS: i64 = 100;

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
    deadlock::pause();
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
    deadlock::watch();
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
