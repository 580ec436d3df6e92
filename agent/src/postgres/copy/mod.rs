//! Reading from another member's server, and the copy of a join.

pub(super) mod join;
pub(super) mod source;
pub(super) mod target;
pub(super) mod views;
