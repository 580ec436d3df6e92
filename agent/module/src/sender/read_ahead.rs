//! Decodes the WAL that is already on disk in runs of records.
//!
//! Between two records PostgreSQL polls the subscriber's socket through TLS, which costs more than decoding one. In a mesh
//! every sender reads all WAL, also that of the changes which its node has only applied.

use super::batch;
use crate::pg;
use pgrx::pg_sys::{self, LogicalDecodingContext, XLogReaderState, XLogRecordBuffer};
use std::cell::Cell;
use std::ffi::c_char;
use std::ptr::null_mut;

/// Then the subscriber's replies are read.
const RUN_MAX: usize = 256;

// Not pgrx's wrappers, which would raise errors again without their context.
unsafe extern "C-unwind" {
    fn XLogReadRecord(
        reader: *mut XLogReaderState,
        error: *mut *mut c_char,
    ) -> *mut pg_sys::XLogRecord;
    fn LogicalDecodingProcessRecord(
        context: *mut LogicalDecodingContext,
        reader: *mut XLogReaderState,
    );
    fn GetFlushRecPtr(timeline: *mut pg_sys::TimeLineID) -> pg_sys::XLogRecPtr;
}

static mut HEAP_DECODE: Option<pg::Decode> = None;

thread_local! {
    /// After an error it stays set, and the sender goes on record by record.
    static IS_IN_RUN: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: the manager exists, and `decode` passes each record on. The variable is this process's.
    unsafe { HEAP_DECODE = pg::replace_decoder(pg_sys::RmgrIds::RM_HEAP_ID, decode_hook) };
}

/// Slot creation and the SQL functions must stop at a certain record. A stream has no such end, and takes its position from
/// the reader when this returns.
unsafe extern "C-unwind" fn decode_hook(
    context: *mut LogicalDecodingContext,
    record: *mut XLogRecordBuffer,
) {
    // SAFETY: does what XLogSendLogical() does. Its caller doesn't use the record again. This frame owns nothing, so an error
    // may jump over it.
    unsafe {
        if let Some(heap_decode) = HEAP_DECODE {
            heap_decode(context, record);
        }
        if !batch::is_streaming() || IS_IN_RUN.replace(true) {
            return;
        }
        let (reader, flushed) = ((*context).reader, GetFlushRecPtr(null_mut()));
        let mut error = null_mut();
        for _ in 0..RUN_MAX {
            // The sender reads a record that fails again, and reports it.
            if (*reader).EndRecPtr >= flushed || XLogReadRecord(reader, &raw mut error).is_null() {
                break;
            }
            LogicalDecodingProcessRecord(context, reader);
        }
        IS_IN_RUN.set(false);
    }
}
