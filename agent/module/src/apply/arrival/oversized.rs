//! A worker reads a transaction straight from the provider if the spool's disk can't hold it. As text, rows can be many times
//! larger than in their table.

use crate::mesh::streams::{self, StreamId};
use crate::pg::disk;
use pgrx::{PgSqlErrorCode, pg_sys};
use std::cell::Cell;

/// The free space is checked after so many bytes of the stream.
const CHECK_BYTES: usize = 256 << 10;

thread_local! {
    /// The stream, and the bytes since the last check.
    static BYPASS: Cell<Option<(StreamId, usize)>> = const { Cell::new(None) };
}

pub fn begin_bypass(stream: StreamId) {
    BYPASS.set(Some((stream, CHECK_BYTES)));
}

/// Call it before each message is applied. A full disk would stop the server.
pub fn precede_message(bytes: usize) {
    let Some((stream, unchecked)) = BYPASS.get() else {
        return;
    };
    BYPASS.set(Some((stream, (unchecked + bytes) % CHECK_BYTES)));
    // SAFETY: the worker ends between two transactions. pglogical replaces it at once.
    unsafe {
        if !pg_sys::IsTransactionOrTransactionBlock()
            && streams::with_stream(stream, |it| *it).is_none_or(|it| !it.is_at_oversized())
        {
            pg_sys::proc_exit(0);
        }
    }
    let is_full = |directory| {
        disk::free_and_total_space(directory)
            .is_some_and(|(free, total)| free < disk::reserve_bytes(total))
    };
    if unchecked + bytes >= CHECK_BYTES && ["base", "pg_wal"].into_iter().any(is_full) {
        pgrx::ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_DISK_FULL,
            "the next transaction doesn't fit on this node's disk"
        );
    }
}
