//! The history of conflicts, and transactions that can't be applied.

pub mod expiry;
pub mod history;
pub mod inbox;
pub(super) mod skip;
pub(super) mod undecided;
