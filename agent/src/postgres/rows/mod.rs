//! Comparing and repairing rows.

pub mod compare;
pub(super) mod deletes;
pub mod deparsed;
pub(super) mod digests;
pub(super) mod foreign_keys;
pub(super) mod hash_cursor;
pub(super) mod incidents;
pub(super) mod keyless;
pub(super) mod queries;
pub(super) mod queue;
pub(super) mod repair;
pub(super) mod structure;
mod survey;
pub(super) mod unverified;
pub(super) mod versions;
pub(super) mod write_back;
