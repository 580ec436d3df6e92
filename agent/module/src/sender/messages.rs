//! Sends applications' transactional logical messages, at their places in their transactions.

use crate::mesh::{wal_message, wire};
use pgrx::{pg_guard, pg_sys};
use std::ffi::{CStr, c_char};

/// pglogical's plug-in has no such callback.
pub fn install(callbacks: &mut pg_sys::OutputPluginCallbacks) {
    callbacks.message_cb = Some(send_message);
}

#[pg_guard]
#[expect(clippy::too_many_arguments, reason = "PostgreSQL's callback")]
unsafe extern "C-unwind" fn send_message(
    context: *mut pg_sys::LogicalDecodingContext,
    _transaction: *mut pg_sys::ReorderBufferTXN,
    _position: pg_sys::XLogRecPtr,
    is_transactional: bool,
    prefix: *const c_char,
    length: usize,
    content: *const c_char,
) {
    // SAFETY: this is a callback of the output plug-in, which gets a terminated prefix and so many bytes.
    unsafe {
        let prefix = CStr::from_ptr(prefix);
        if is_transactional && (!wal_message::is_own(prefix) || prefix == wal_message::ANALYZE) {
            let content = std::slice::from_raw_parts(content.cast(), length);
            // PostgreSQL gives it the end of its record, where a subtransaction may begin.
            (*context).write_location -= 1;
            super::emit_message(
                context,
                &[wire::LOGICAL_MESSAGE, prefix.to_bytes_with_nul(), content].concat(),
            );
        }
    }
}
