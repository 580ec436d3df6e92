//! Stands between pglogical and its connection, which leads to the receiver or else to the provider.

use super::look_ahead;
use crate::apply::continuity::{self, Feedback};
use crate::apply::{activity, deadlock, housekeeping, order, transaction};
use crate::mesh::wire::{FAILURE, PAYLOAD};
use crate::pg::libpq::LIBPQ;
use pgrx::{PgSqlErrorCode, pg_guard};
use std::ffi::{c_int, c_void};

/// Returns libpq's functions with their replacements.
pub fn function_replacements() -> [(*const (), *const ()); 2] {
    [
        (LIBPQ.get_copy_data as _, next_message as _),
        (LIBPQ.put_copy_data as _, send_feedback as _),
    ]
}

#[pg_guard]
unsafe extern "C-unwind" fn next_message(
    connection: *mut c_void,
    buffer: *mut *mut u8,
    _is_async: c_int,
) -> c_int {
    transaction::with_current(|current| current.step = None);
    activity::clear_activity();
    order::return_origin();
    // SAFETY: pglogical passes its connection, and a place for the result. It never waits in this call.
    let length = unsafe {
        let (message, length) = look_ahead::next_message(connection);
        *buffer = message;
        length
    };
    if length > 0 {
        super::oversized::precede_message(length as usize);
        deadlock::start_timer();
        // SAFETY: libpq has returned so many bytes.
        let message = unsafe { std::slice::from_raw_parts_mut(*buffer, length as usize) };
        if let Some(reason) = message.strip_prefix(FAILURE) {
            let reason = String::from_utf8_lossy(reason).into_owned();
            pgrx::ereport!(ERROR, PgSqlErrorCode::ERRCODE_CONNECTION_FAILURE, reason);
        } else if message[0] != b'w' {
            continuity::receive_control_message(message);
        } else if message.get(PAYLOAD..).is_some_and(super::consume_message) {
            // pglogical ignores messages of unknown kinds.
            message[0] = 0;
        }
        return length;
    }
    deadlock::pause_timer();
    housekeeping::between_transactions();
    if let Some(feedback) = continuity::overdue_feedback() {
        // SAFETY: the connection is pglogical's, which notices a failure at its next read.
        unsafe {
            put_message(connection, &feedback);
            (LIBPQ.flush)(connection);
        }
    }
    length
}

#[pg_guard]
unsafe extern "C-unwind" fn send_feedback(
    connection: *mut c_void,
    message: *const u8,
    length: c_int,
) -> c_int {
    // SAFETY: the caller passes an open connection, and so many bytes.
    unsafe {
        let message = std::slice::from_raw_parts(message, length as usize);
        match Feedback::try_from(message) {
            Ok(feedback @ [b'r', ..]) => {
                put_message(connection, &continuity::limit_feedback(feedback))
            }
            _ => put_message(connection, message),
        }
    }
}

/// # Safety
///
/// The connection must be open.
unsafe fn put_message(connection: *mut c_void, message: &[u8]) -> c_int {
    // SAFETY: libpq copies the message.
    unsafe { (LIBPQ.put_copy_data)(connection, message.as_ptr(), message.len() as c_int) }
}
