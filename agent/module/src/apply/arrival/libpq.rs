//! Stands between pglogical and its connection to the provider.

use crate::apply::continuity::{self, Feedback};
use crate::apply::{deadlock, housekeeping, transaction};
use crate::mesh::wire::PAYLOAD;
use pgrx::pg_guard;
use std::ffi::{CStr, c_int, c_void};
use std::mem::transmute;

type GetCopyData = unsafe extern "C" fn(*mut c_void, *mut *mut u8, c_int) -> c_int;
type PutCopyData = unsafe extern "C" fn(*mut c_void, *const u8, c_int) -> c_int;
type Flush = unsafe extern "C" fn(*mut c_void) -> c_int;

static mut GET_COPY_DATA: Option<GetCopyData> = None;
static mut PUT_COPY_DATA: Option<PutCopyData> = None;
static mut FLUSH: Option<Flush> = None;

/// Returns libpq's functions with their replacements.
pub fn replacements() -> [(*const (), *const ()); 2] {
    // SAFETY: pglogical has loaded libpq, whose functions have these signatures. The variables are this process's.
    unsafe {
        let find = |name: &CStr| libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr());
        let [get, put, flush] = [c"PQgetCopyData", c"PQputCopyData", c"PQflush"].map(find);
        GET_COPY_DATA = transmute::<*mut c_void, Option<GetCopyData>>(get);
        PUT_COPY_DATA = transmute::<*mut c_void, Option<PutCopyData>>(put);
        FLUSH = transmute::<*mut c_void, Option<Flush>>(flush);
        [
            (get as _, next_message as _),
            (put as _, send_feedback as _),
        ]
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn next_message(
    connection: *mut c_void,
    buffer: *mut *mut u8,
    is_async: c_int,
) -> c_int {
    transaction::with(|current| current.step = None);
    // SAFETY: passes the call on.
    let length = unsafe { GET_COPY_DATA.map_or(-2, |next| next(connection, buffer, is_async)) };
    if length > 0 {
        deadlock::watch();
        // SAFETY: libpq has returned so many bytes.
        let message = unsafe { std::slice::from_raw_parts_mut(*buffer, length as usize) };
        if message[0] != b'w' {
            continuity::receive(message);
        } else if message.get(PAYLOAD..).is_some_and(super::take) {
            // pglogical ignores messages of unknown kinds.
            message[0] = 0;
        }
        return length;
    }
    deadlock::pause();
    housekeeping::between_transactions();
    if let Some(feedback) = continuity::overdue() {
        // SAFETY: the connection is pglogical's, which notices a failure at its next read.
        unsafe {
            put(connection, &feedback);
            FLUSH.map(|flush| flush(connection));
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
            Ok(feedback @ [b'r', ..]) => put(connection, &continuity::limit(feedback)),
            _ => put(connection, message),
        }
    }
}

/// # Safety
///
/// The connection must be open.
unsafe fn put(connection: *mut c_void, message: &[u8]) -> c_int {
    // SAFETY: libpq copies the message.
    unsafe {
        PUT_COPY_DATA.map_or(-1, |put| {
            put(connection, message.as_ptr(), message.len() as c_int)
        })
    }
}
