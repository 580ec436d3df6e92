//! Comparing and repairing rows.

pub mod compare;
pub(super) mod deletes;
pub mod deparsed;
pub(super) mod departure;
pub(super) mod digests;
pub(super) mod foreign_keys;
pub(super) mod hash_cursor;
pub(super) mod incidents;
pub(super) mod keyless;
mod missing;
pub(super) mod queries;
pub(super) mod queue;
pub(super) mod repair;
mod spellings;
pub(super) mod structure;
mod survey;
pub(super) mod unverified;
pub(super) mod versions;
pub(super) mod write_back;

use crate::client::pool::Pool;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Compares and repairs rows.
pub struct Rows {
    pool: Arc<Pool>,
    pub(super) delete_counters: tokio::sync::Mutex<deletes::DeleteCounters>,
    /// How many readings of the own deletes have started.
    delete_readings: AtomicU64,
    /// How many had at the last fence.
    readings_at_fence: AtomicU64,
    repairing: tokio::sync::Mutex<()>,
    remaining_objects: parking_lot::Mutex<Option<structure::RemainingObjects>>,
}

impl Rows {
    pub(crate) fn new(pool: Arc<Pool>) -> Rows {
        Rows {
            pool,
            delete_counters: tokio::sync::Mutex::default(),
            delete_readings: AtomicU64::default(),
            readings_at_fence: AtomicU64::default(),
            repairing: tokio::sync::Mutex::default(),
            remaining_objects: parking_lot::Mutex::default(),
        }
    }
}
