//! Applies transactions in causal order, also relayed ones: see `docs/design/causal-order.md`.
//!
//! The WAL sender's part is `sender/marks.rs`.

mod claim;
mod commit;
mod receive;
mod wait;

use crate::mesh::progress;
pub use claim::return_origin;
pub use receive::{
    applied_by_author, applied_commit_us, author_knowledge, current_admission, current_authorship,
    is_unseen, receive_mark, seen_position,
};

/// Had the author of a transaction applied a row version when it committed?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Knowledge {
    Seen,
    Unseen,
    /// The stream has no marks, or the version is of a repair, a copy or a removed node.
    Unknown,
}

/// Call it first. Transaction callbacks run in reverse order, and none may fail after the commit has its position.
pub fn install() {
    progress::install();
    commit::install();
}
