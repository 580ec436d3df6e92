//! The code that runs in apply workers. ARCHITECTURE.md follows a row through it.
//!
//! The agent's sessions also call the writer, for changes that had to wait.

mod activity;
pub mod arrival;
pub mod conflicts;
pub mod continuity;
mod deadlock;
pub mod deferred;
pub mod failure;
mod guard;
mod housekeeping;
mod listeners;
pub mod lock_policy;
mod merge;
pub mod order;
mod refusal;
pub mod resend;
mod retry;
mod transaction;
pub mod writer;

use crate::mesh::worker;
use crate::pg;
use crate::rows::local_writes;
use pgrx::pg_sys::XactEvent;

/// Prepares a process when it turns out to be an apply worker of the mesh.
pub fn install() {
    deadlock::install();
    pg::on_transaction(|event| {
        if event == XactEvent::XACT_EVENT_PRE_COMMIT && worker::detect_apply_worker() {
            arrival::install();
            deadlock::register_worker();
            failure::watch_errors();
            local_writes::begin_tracking();
            pg::reloads::watch_reloads();
        }
        if event == XactEvent::XACT_EVENT_PRE_COMMIT && worker::applies_for_mesh() {
            local_writes::check_removals(|| order::seen_position(0));
        }
        listeners::on_transaction(event);
    });
}
