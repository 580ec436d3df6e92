//! Writes another node's logical messages into this node's WAL, where consumers and relays find them.

use super::late_commit;
use crate::apply::{guard, transaction};
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::{wal_message, wire};
use crate::pg::{self, scratch::Scratch};
use pgrx::pg_sys::TEXTOID;
use std::ffi::{CStr, CString};

/// Returns whether the stream's message was a logical one.
pub fn consume_message(message: &[u8]) -> bool {
    let Some((prefix, content)) = message
        .strip_prefix(wire::LOGICAL_MESSAGE)
        .and_then(parse_message)
    else {
        return false;
    };
    transaction::ensure_open();
    // SAFETY: nothing is kept of the memory context.
    unsafe { Scratch::new(c"pgaa logical message").run(|| apply_message(prefix, content)) };
    true
}

fn apply_message(prefix: &CStr, content: &[u8]) {
    guard::flush_batch(false);
    if prefix == wal_message::ANALYZE {
        queue_analyze(content);
    } else if late_commit::is_late() {
        return late_commit::save_message(prefix, content);
    }
    wal_message::log_transactional(prefix, content);
}

fn parse_message(message: &[u8]) -> Option<(&CStr, &[u8])> {
    let prefix = CStr::from_bytes_until_nul(message).ok()?;
    Some((prefix, &message[prefix.count_bytes() + 1..]))
}

/// The agent analyzes the table, so that the stream doesn't wait.
fn queue_analyze(table: &[u8]) {
    if let (Some(function), Ok(table)) = (
        find_own_function(c"queue_analyze", &[TEXTOID]),
        CString::new(table),
    ) {
        // SAFETY: the function takes a text, and returns nothing.
        unsafe { call_with(function, &[pg::text_datum(&table)]) };
    }
}
