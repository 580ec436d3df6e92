//! The consumers of logical slots: see `docs/design/feeds.md`.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A consumer that has read within this time is making progress. A streaming consumer reads every second.
const ACTIVE_WITHIN: Duration = Duration::from_secs(5);

/// A consumer that has not read for this long is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// A consumer's slot, as one node has it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Consumer {
    /// The slot's name.
    pub slot: String,
    /// The node that the consumer has read last.
    pub served_by: Option<String>,
    /// The time since then.
    pub unread_ms: u64,
    /// This node's WAL that the consumer has yet to confirm.
    pub lag_bytes: u64,
    /// The WAL that the slot retains here.
    pub retained_bytes: u64,
    /// The part of the retained WAL that counts against the budget. It leaves out what open transactions retain anyway.
    pub budgeted_bytes: u64,
    /// Does this node have all changes that the consumer lacks?
    pub can_continue_here: bool,
}

impl Consumer {
    /// Is it reading?
    #[must_use]
    pub fn is_active(&self) -> bool {
        Duration::from_millis(self.unread_ms) < ACTIVE_WITHIN
    }

    /// Has it stopped reading, or does it get nothing?
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        Duration::from_millis(self.unread_ms) >= STALLED_AFTER
    }
}
