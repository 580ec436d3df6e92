//! Locks that hold across nodes: see `docs/design/row-locks.md`. The crate `pgaa-locks` has the protocol.
//!
//! Sessions decide in `acquire.rs` whether they may take a lock at once. Otherwise they ask the lock worker, which talks to the peers.

pub mod acquire;
pub mod advisory;
pub mod conflicts;
pub mod generated;
pub mod heap;
pub mod known_tables;
pub mod moves;
mod names;
pub mod pipe;
pub mod queues;
pub mod report;
pub mod sequences;
pub mod serializable;
mod shared;
pub mod tables;
mod transaction;
pub mod values;
pub mod worker;

use crate::mesh::{flow, scope};
use crate::pg;
use pgaa_locks::{Millis, Mode};
use pgrx::pg_sys::{self, LockTupleMode};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting};
use std::sync::atomic::Ordering::Relaxed;

static IS_ON: GucSetting<bool> = GucSetting::<bool>::new(true);

pub fn install() {
    let text = c"Makes row locks hold across the nodes of the mesh.";
    GucRegistry::define_bool_guc(
        c"pgaa.row_locks",
        text,
        c"",
        &IS_ON,
        GucContext::Userset,
        GucFlags::default(),
    );
    advisory::install();
    known_tables::install();
    names::install();
    pg::index::install();
    queues::install();
    sequences::install();
    shared::install();
    transaction::install();
}

/// Names the home for which this session's requests are counted.
pub fn note_home(home: u64) {
    shared::own_slot().home.store(home, Relaxed);
}

/// Does the mesh use the locks, as far as this process's settings tell? A mesh with one writer needs none.
fn are_enabled() -> bool {
    IS_ON.get() && !scope::has_one_writer() && may_be_mesh_database()
}

/// True also while the mesh's database is unknown: the agent reports it only some time after the server's start.
fn may_be_mesh_database() -> bool {
    [0, pg::database_oid().to_u32()].contains(&flow::shared_state().database.load(Relaxed))
}

fn now_ms() -> Millis {
    pg::boot_time_ms()
}

/// PostgreSQL numbers the first four in the same order.
const ROW_MODES: [Mode; 5] = [
    Mode::KeyShare,
    Mode::Share,
    Mode::NoKeyUpdate,
    Mode::Update,
    Mode::RemoveKey,
];

fn mode_of(mode: LockTupleMode::Type) -> Mode {
    ROW_MODES[mode.min(pg_sys::LockTupleMode::LockTupleExclusive) as usize]
}
