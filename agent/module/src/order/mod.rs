//! Applies transactions in causal order, also relayed ones: see `docs/design/causal-order.md`.
//!
//! The WAL sender's part is `sender/marks.rs`.

mod commit;
pub mod mark;
pub mod origins;
pub mod position;
pub mod progress;
mod receive;
mod wait;

pub use commit::{enter_trigger, leave_trigger, log};
pub use receive::{
    applied_by_author, authorship, await_dependant, is_unseen, knowledge, receive_mark, relayed_end,
};
pub use wait::{is_terminated, watch_termination};

/// Had the author of a transaction applied a row version when it committed?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Knowledge {
    Seen,
    Unseen,
    /// The stream has no marks, or the version is of a repair, a copy or a removed node.
    Unknown,
}

/// A transaction in its author's WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Authorship {
    pub commit_lsn: u64,
    pub xid: u32,
}

/// Call it first. Transaction callbacks run in reverse order, and none may fail after the commit has its position.
pub fn install() {
    progress::install();
    commit::install();
}
