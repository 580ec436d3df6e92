//! Makes the mesh's long-lived processes shrink again after a large transaction or query.

use super::flow::now_us;
use super::scope;
use crate::pg;
use pgrx::pg_sys::XactEvent;
use std::cell::Cell;

/// A page that is needed again costs a fault, so a busy process must not trim often.
const PERIOD_US: u64 = 5_000_000;

thread_local! {
    static DUE_AT_US: Cell<u64> = const { Cell::new(0) };
}

/// Covers apply workers and the agent's sessions. WAL senders and receivers call [`trim_if_due`] themselves.
pub fn install() {
    pg::on_transaction(|event| {
        if event == XactEvent::XACT_EVENT_COMMIT && scope::is_mesh_process() {
            trim_if_due();
        }
    });
}

pub fn trim_if_due() {
    let now = now_us();
    if now >= DUE_AT_US.get() {
        DUE_AT_US.set(now + PERIOD_US);
        pg::memory::trim_heap();
    }
}
