//! Exchanges raw `CopyData` messages with this session's client.

use pgrx::pg_sys::{self, StringInfoData, ffi::pg_guard_ffi_boundary};
use std::ffi::{c_char, c_int};
use std::io::{self, ErrorKind};
use std::os::fd::RawFd;

/// `PQcommMethods` of `libpq/libpq.h`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Methods {
    pub comm_reset: unsafe extern "C-unwind" fn(),
    pub flush: unsafe extern "C-unwind" fn() -> c_int,
    pub flush_if_writable: unsafe extern "C-unwind" fn() -> c_int,
    pub is_send_pending: unsafe extern "C-unwind" fn() -> bool,
    pub putmessage: unsafe extern "C-unwind" fn(c_char, *const c_char, usize) -> c_int,
    pub putmessage_noblock: unsafe extern "C-unwind" fn(c_char, *const c_char, usize),
}

unsafe extern "C-unwind" {
    pub static mut PqCommMethods: *const Methods;
    fn disable_all_timeouts(keeps_indicators: bool);
    fn pq_startmsgread();
    fn pq_endmsgread();
    fn pq_getbyte_if_available(byte: *mut u8) -> c_int;
    fn pq_getmessage(message: *mut StringInfoData, length_max: c_int) -> c_int;
}

/// Ends the transaction, so that it holds back no vacuum, and begins `COPY` in both directions. The running statement MUST NOT return.
/// Any error ends the session from now on.
pub fn begin_copy_without_transaction() {
    // SAFETY: the callers' frames are never used again. PL/pgSQL's error context callbacks, which point into them, are cleared.
    unsafe {
        pg_sys::ExitOnAnyError = true;
        pg_sys::error_context_stack = std::ptr::null_mut();
        disable_all_timeouts(false);
        pg_sys::AbortOutOfAnyTransaction();
        pg_sys::pgstat_report_activity(pg_sys::BackendState::STATE_IDLE, std::ptr::null());
    }
    // Binary, without columns. A broken connection shows at the next call.
    _ = send_message(b'W', &[1, 0, 0]);
}

pub fn socket() -> RawFd {
    // SAFETY: a client's session has a port, which begins with its socket.
    unsafe { *pg_sys::MyProcPort.cast::<RawFd>() }
}

pub fn send_copy_data(bytes: &[u8]) -> io::Result<()> {
    send_message(b'd', bytes)
}

fn send_message(kind: u8, bytes: &[u8]) -> io::Result<()> {
    // SAFETY: PostgreSQL copies so many bytes. The closure owns nothing.
    let is_sent = unsafe {
        pg_guard_ffi_boundary(|| {
            ((*PqCommMethods).putmessage)(kind as c_char, bytes.as_ptr().cast(), bytes.len()) == 0
                && ((*PqCommMethods).flush)() == 0
        })
    };
    is_sent.then_some(()).ok_or(ErrorKind::BrokenPipe.into())
}

/// `None` if no message has begun to arrive. Any other message is an error.
pub fn receive_copy_data() -> io::Result<Option<Vec<u8>>> {
    let (mut kind, mut message) = (0, StringInfoData::default());
    // SAFETY: as a WAL sender reads replies. The buffer is freed after it is copied, and the closures own nothing.
    unsafe {
        pq_startmsgread();
        match pg_guard_ffi_boundary(|| pq_getbyte_if_available(&mut kind)) {
            0 => pq_endmsgread(),
            1 if kind == b'd' => {
                pg_sys::initStringInfo(&mut message);
                let is_read = pg_guard_ffi_boundary(|| pq_getmessage(&mut message, 1 << 29)) == 0;
                let bytes =
                    std::slice::from_raw_parts(message.data.cast(), message.len as usize).to_vec();
                pg_sys::pfree(message.data.cast());
                return is_read
                    .then_some(Some(bytes))
                    .ok_or(ErrorKind::UnexpectedEof.into());
            }
            _ => return Err(ErrorKind::UnexpectedEof.into()),
        }
    }
    Ok(None)
}
