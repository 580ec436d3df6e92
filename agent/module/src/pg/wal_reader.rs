//! Reads the records of this server's WAL without a slot. One of the server's slots must retain them.

use pgrx::pg_sys::{self, XLogReaderState};
use std::ffi::{c_char, c_int};
use std::ptr::null_mut;

// Not pgrx's wrappers, which are no C functions.
unsafe extern "C-unwind" {
    fn read_local_xlog_page(
        reader: *mut XLogReaderState,
        page: u64,
        length: c_int,
        record: u64,
        buffer: *mut c_char,
    ) -> c_int;
    fn wal_segment_open(reader: *mut XLogReaderState, segment: u64, timeline: *mut u32);
    fn wal_segment_close(reader: *mut XLogReaderState);
}

pub struct WalReader(*mut XLogReaderState);

impl WalReader {
    /// Starts at the first record that doesn't begin before this position.
    pub fn new(start: u64) -> WalReader {
        let mut routine = pg_sys::XLogReaderRoutine {
            page_read: Some(read_local_xlog_page),
            segment_open: Some(wal_segment_open),
            segment_close: Some(wal_segment_close),
        };
        // SAFETY: PostgreSQL copies the routine.
        unsafe {
            let bytes = pg_sys::wal_segment_size;
            let reader = pg_sys::XLogReaderAllocate(bytes, null_mut(), &mut routine, null_mut());
            if reader.is_null() || pg_sys::XLogFindNextRecord(reader, start) == 0 {
                pgrx::error!("could not find a WAL record after position {start}");
            }
            WalReader(reader)
        }
    }

    /// Decodes the next record. Waits until it is flushed.
    pub fn read(&mut self) -> &XLogReaderState {
        let mut problem = null_mut();
        // SAFETY: the reader is allocated, and its message is null or terminated.
        unsafe {
            if pg_sys::XLogReadRecord(self.0, &mut problem).is_null() {
                let problem = super::optional_str(problem).unwrap_or_default();
                pgrx::error!("could not read the WAL: {}", problem.to_string_lossy());
            }
            &*self.0
        }
    }
}

impl Drop for WalReader {
    /// Also runs after an error, which would otherwise leave the segment's file open.
    fn drop(&mut self) {
        // SAFETY: nothing else has the reader.
        unsafe { pg_sys::XLogReaderFree(self.0) }
    }
}
