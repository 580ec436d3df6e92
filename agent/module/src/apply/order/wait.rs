//! An apply worker's wait for another node's transactions. The deadlock detector can't see it, so the worker waits outside of any
//! transaction, without a lock or a snapshot.

use crate::apply::arrival::connect;
use crate::apply::{activity, deadlock};
use crate::mesh::mark::Node;
use crate::mesh::origins::{self, Origin};
use crate::mesh::termination::is_terminated;
use crate::mesh::{progress, streams};
use crate::pg;
use pgrx::pg_sys;

/// How often a waiting worker checks whether it has to end, and whether it still subscribes to the awaited node.
const CHECK_MS: i64 = 100;

/// The number of checks after which a cause that is in no spool counts as lost.
const LOST_AFTER: u32 = 20;

/// The origin of a node, if this one has to get its transactions from elsewhere.
fn awaitable_origin(node: Node) -> Option<Origin> {
    origins::by_node(node).filter(|origin| origin.number != 0 && !origin.is_waived)
}

/// Returns when a position of a node is visible here, or is no longer expected. Call it between two transactions.
pub fn until_applied(node: Node, position: u64) {
    let mut checks = 0;
    until_applied_or(node, position, |_| {
        checks += 1;
        if checks > LOST_AFTER {
            restart_if_lost(node, position);
        }
        false
    });
}

/// A spool has only transactions whose causes were stored. But a power cut can take those, unless the transaction was confirmed.
/// It must then be received again, so that a relay can put them before it.
fn restart_if_lost(node: Node, position: u64) {
    let report = |stream: &mut streams::Stream| {
        stream.lost_cause = stream.requested.is_none().then_some((node, position));
        stream.lost_cause
    };
    if streams::missing_origin(node, position, false).is_some()
        && connect::own_stream()
            .and_then(|id| streams::with_stream(id, report)?)
            .is_some()
    {
        pg::exit_process();
    }
}

/// Waits until the changes are applied, or until `is_done` returns true.
pub fn until_applied_or(node: Node, position: u64, mut is_done: impl FnMut(Origin) -> bool) {
    let mut is_missing =
        |origin: &Origin| progress::visible_position(origin.number) < position && !is_done(*origin);
    let Some(mut origin) = awaitable_origin(node).filter(&mut is_missing) else {
        return;
    };
    // SAFETY: sets a variable of this process. The agent reads it as the start of the wait.
    unsafe { pg_sys::SetCurrentStatementStartTimestamp() };
    let mut is_reported = false;
    deadlock::pause_timer();
    while !sleep_until_visible(origin, position) {
        if !std::mem::replace(&mut is_reported, true) {
            let (high, low) = (position >> 32, position as u32);
            activity::report_activity(format!(
                "waiting for pgaa_{node:08x} to reach {high:X}/{low:X}"
            ));
        }
        origins::read_origins();
        match awaitable_origin(node).filter(&mut is_missing) {
            Some(current) => origin = current,
            None => break,
        }
    }
    deadlock::start_timer();
    activity::clear_activity();
}

/// Returns whether the position is visible.
fn sleep_until_visible(origin: Origin, position: u64) -> bool {
    if is_terminated() {
        pg::exit_process();
    }
    progress::await_visible(origin.number, position, CHECK_MS)
}
