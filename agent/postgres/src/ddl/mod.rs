//! Schema changes, and what else changes the catalogues: roles, sequences, indexes, views.

pub(super) mod access;
mod analyze_queue;
pub(super) mod blocks;
pub(super) mod changes;
pub(super) mod failed_statement;
pub(super) mod indexes;
pub(super) mod lease;
pub(super) mod order;
mod partitions;
mod revocations;
pub(super) mod roles;
pub(super) mod sequences;
pub(super) mod view_queue;
mod yielding;

use crate::client::pool::Pool;
use std::sync::Arc;

/// Schema changes, roles, sequences, indexes and materialized views.
pub struct Ddl {
    pub(crate) pool: Arc<Pool>,
}
