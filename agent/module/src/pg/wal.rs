//! Positions in this server's WAL.

use pgrx::pg_sys;

/// `SizeOfXLogShortPHD` and `SizeOfXLogLongPHD`
const PAGE_HEADER_BYTES: u64 = size_of::<pg_sys::XLogPageHeaderData>().next_multiple_of(8) as u64;
const SEGMENT_HEADER_BYTES: u64 =
    size_of::<pg_sys::XLogLongPageHeaderData>().next_multiple_of(8) as u64;

/// The end of the last WAL record.
pub fn end() -> u64 {
    // SAFETY: the function takes its own lock.
    unsafe {
        end_of_previous(
            pg_sys::GetXLogInsertRecPtr(),
            pg_sys::wal_segment_size as u64,
        )
    }
}

/// At a page boundary, the next record begins after the page's header, but the previous record ends before that header.
fn end_of_previous(next: u64, segment_bytes: u64) -> u64 {
    match (next % segment_bytes, next % u64::from(pg_sys::XLOG_BLCKSZ)) {
        (SEGMENT_HEADER_BYTES, _) => next - SEGMENT_HEADER_BYTES,
        (_, PAGE_HEADER_BYTES) => next - PAGE_HEADER_BYTES,
        _ => next,
    }
}

/// Where the next record begins.
pub fn insert_position() -> u64 {
    // SAFETY: the function takes its own lock.
    unsafe { pg_sys::GetXLogInsertRecPtr() }
}

/// How far the WAL is on disk.
pub fn flushed() -> u64 {
    // SAFETY: the function takes its own lock, and needs no place for the timeline.
    unsafe { pg_sys::GetFlushRecPtr(std::ptr::null_mut()) }
}

/// The end of this process's last commit record.
pub fn last_commit_end() -> u64 {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::XactLastCommitEnd }
}

/// Writes the WAL to disk up to the end of a record, so that senders read it. Returns that position.
pub fn flush(position: u64) -> u64 {
    // SAFETY: PostgreSQL raises an error for a position beyond the end.
    unsafe { pg_sys::XLogFlush(position) };
    position
}

/// Asks the WAL writer to flush up to this position soon, without waiting for it.
pub fn flush_later(position: u64) {
    // SAFETY: the function takes its own lock.
    unsafe { pg_sys::XLogSetAsyncXactLSN(position) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_never_lies_behind_an_empty_page_header() {
        let segment = 16 << 20;
        for (next, end) in [
            (segment + 40, segment),
            (8192 + 24, 8192),
            (8192 + 40, 8192 + 40),
        ] {
            assert_eq!(end_of_previous(next, segment), end);
        }
    }
}
