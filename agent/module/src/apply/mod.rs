//! What runs in apply workers.

pub mod arrival;
pub mod changes;
pub mod conflicts;
pub mod continuity;
pub mod deferred;
pub mod lock_policy;
pub mod merge;
pub mod order;
pub mod trigger;

use crate::mesh::worker;
use crate::pg;
use crate::session::mesh_settings;
use pgrx::pg_sys::XactEvent;

/// Prepares a process when it turns out to be an apply worker of the mesh.
pub fn install() {
    pg::on_transaction(|event| {
        if event == XactEvent::XACT_EVENT_PRE_COMMIT && worker::recognise() {
            arrival::install();
            mesh_settings::watch_reloads();
        }
    });
}
