//! Sends small transactions together while they come in quick succession, unless commits wait for their copies.
//!
//! Each flush wakes an apply worker, whose reply wakes the sender. Those system calls cost more than a small transaction.

use super::batch;
use pgrx::pg_sys::{self, XLogReaderState, XLogRecPtr};
use std::cell::Cell;
use std::ffi::{c_char, c_int};
use std::ptr::null_mut;

/// How long a busy sender lets commits accumulate, microseconds.
const PAUSE_US: i64 = 5000;

unsafe extern "C-unwind" {
    fn GetFlushRecPtr(timeline: *mut pg_sys::TimeLineID) -> XLogRecPtr;
    fn GetCurrentTimestamp() -> pg_sys::TimestampTz;
    fn pg_usleep(microseconds: std::ffi::c_long);
    static SyncRepStandbyNames: *const c_char;
}

static mut NEXT: pg_sys::XLogPageReadCB = None;

thread_local! {
    /// The commit records since the sender last reached the end of the WAL, and when that was.
    static ROUND: Cell<(i64, pg_sys::TimestampTz)> = const { Cell::new((0, 0)) };
}

/// Call it before a commit record is decoded.
pub fn note_commit(reader: &mut XLogReaderState) {
    // SAFETY: variables of this process. The setting is null or terminated.
    let is_asynchronous = unsafe {
        if reader.routine.page_read.map(|it| it as *const ()) != Some(read_page as *const ()) {
            NEXT = reader.routine.page_read.replace(read_page);
        }
        SyncRepStandbyNames.as_ref().is_none_or(|first| *first == 0)
    };
    batch::hold_commits(is_asynchronous);
    let (commits, began) = ROUND.get();
    ROUND.set((commits + i64::from(is_asynchronous), began));
}

/// Would a pause bring two commits or more, at the rate of this round?
fn is_busy(commits: i64, elapsed_us: i64) -> bool {
    commits > 0 && elapsed_us < commits * PAUSE_US / 2
}

/// The sender waits for WAL only in here, so no commit is held for longer than a page takes to decode.
unsafe extern "C-unwind" fn read_page(
    reader: *mut XLogReaderState,
    page: XLogRecPtr,
    length: c_int,
    record: XLogRecPtr,
    buffer: *mut c_char,
) -> c_int {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        batch::release_held();
        if page + length as u64 > GetFlushRecPtr(null_mut()) {
            let now = GetCurrentTimestamp();
            let (commits, began) = ROUND.replace((0, now));
            if is_busy(commits, now - began) {
                pg_usleep(PAUSE_US as _);
            }
        }
        NEXT.map_or(-1, |next| next(reader, page, length, record, buffer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_high_rate_causes_a_pause() {
        assert!(is_busy(1, 2000) && is_busy(3, 5100));
        assert!(!is_busy(0, 10) && !is_busy(1, 5000) && !is_busy(2, 5100));
    }
}
