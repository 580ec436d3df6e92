//! The connection and the slot of a WAL sender, for a loop that replaces PostgreSQL's own.

use super::client::{self, Methods, PqCommMethods};
use super::sockets;
use pgrx::pg_sys::{self, ffi::pg_guard_ffi_boundary};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int};

/// `CopyBothResponse` in text format, without columns.
const COPY_BOTH: [u8; 3] = [0; 3];

/// What [`delay_streams`] calls.
#[derive(Clone, Copy)]
pub struct StreamHooks {
    /// Is the stream of the acquired slot delayed?
    pub delays: fn() -> bool,
    /// A command has failed.
    pub on_error: fn(),
}

static mut SOCKET: *const Methods = std::ptr::null();

thread_local! {
    static HOOKS: Cell<Option<StreamHooks>> = const { Cell::new(None) };
    static IS_DELAYED: Cell<bool> = const { Cell::new(false) };
}

unsafe extern "C-unwind" {
    fn pq_startmsgread();
    fn pq_endmsgread();
    fn pq_peekbyte() -> c_int;
    #[cfg(any(feature = "pg15", feature = "pg16"))]
    fn pq_buffer_has_data() -> bool;
    #[cfg(not(any(feature = "pg15", feature = "pg16")))]
    fn pq_buffer_remaining_data() -> isize;
}

/// Withholds the answer to `START_REPLICATION` until [`begin_stream`], so that the client sends no reply until then. Call it once.
pub fn delay_streams(hooks: StreamHooks) {
    HOOKS.set(Some(hooks));
    // SAFETY: variables of this process. Both tables live as long as it does.
    unsafe {
        SOCKET = PqCommMethods;
        PqCommMethods = Box::leak(Box::new(Methods {
            putmessage,
            putmessage_noblock,
            ..*SOCKET
        }));
    }
}

unsafe extern "C-unwind" fn putmessage(kind: c_char, body: *const c_char, length: usize) -> c_int {
    match (kind as u8, HOOKS.get()) {
        (b'W', Some(hooks)) if (hooks.delays)() => {
            IS_DELAYED.set(true);
            return 0;
        }
        (b'E', Some(hooks)) => {
            IS_DELAYED.set(false);
            (hooks.on_error)();
        }
        _ => {}
    }
    // SAFETY: passes the call on.
    unsafe { ((*SOCKET).putmessage)(kind, body, length) }
}

unsafe extern "C-unwind" fn putmessage_noblock(kind: c_char, body: *const c_char, length: usize) {
    if !IS_DELAYED.get() {
        // SAFETY: passes the call on.
        unsafe { ((*SOCKET).putmessage_noblock)(kind, body, length) }
    }
}

pub fn is_stream_delayed() -> bool {
    IS_DELAYED.get()
}

pub fn begin_stream() {
    IS_DELAYED.set(false);
    // SAFETY: PostgreSQL copies the message, for which the empty buffer has room. The next flush shows a broken connection.
    unsafe { ((*SOCKET).putmessage)(b'W' as c_char, COPY_BOTH.as_ptr().cast(), COPY_BOTH.len()) };
}

/// Appends a message to the send buffer, which grows as needed.
pub fn queue_message(kind: u8, body: &[u8]) {
    // SAFETY: PostgreSQL copies so many bytes. The closure owns nothing.
    unsafe {
        pg_guard_ffi_boundary(|| {
            ((*PqCommMethods).putmessage_noblock)(kind as c_char, body.as_ptr().cast(), body.len());
        });
    }
}

/// Sends as much as the socket takes. Returns whether that was all.
pub fn flush() -> bool {
    // SAFETY: both functions take no argument. The closure owns nothing.
    unsafe {
        if pg_guard_ffi_boundary(|| ((*PqCommMethods).flush_if_writable)()) != 0 {
            disconnect();
        }
        !((*PqCommMethods).is_send_pending)()
    }
}

/// Ends the process without a message to the client.
pub fn disconnect() -> ! {
    // SAFETY: as a sender does at `wal_sender_timeout`.
    unsafe { pg_sys::whereToSendOutput = pg_sys::CommandDest::DestNone };
    super::exit_process()
}

/// The kind of the client's next message, which stays unread. Ends the process if the client has gone.
pub fn peek_message() -> Option<u8> {
    // SAFETY: a byte is available, so the read doesn't block. The closure owns nothing.
    unsafe {
        #[cfg(any(feature = "pg15", feature = "pg16"))]
        let is_buffered = pq_buffer_has_data();
        #[cfg(not(any(feature = "pg15", feature = "pg16")))]
        let is_buffered = pq_buffer_remaining_data() > 0;
        (is_buffered || sockets::is_pending(client::socket(), libc::POLLIN)).then(|| {
            pq_startmsgread();
            let kind = pg_guard_ffi_boundary(|| pq_peekbyte());
            pq_endmsgread();
            u8::try_from(kind).unwrap_or_else(|_| disconnect())
        })
    }
}

/// The name and the output plug-in of the acquired slot, if it is a logical one.
pub fn logical_slot() -> Option<[&'static CStr; 2]> {
    // SAFETY: the slot is in shared memory, and neither name changes while it is acquired.
    let slot = &unsafe { pg_sys::MyReplicationSlot.as_ref() }?.data;
    (slot.database != pg_sys::InvalidOid).then(|| [&slot.name, &slot.plugin].map(super::name_text))
}

/// Advances the acquired logical slot, unless it is further already.
pub fn confirm(position: u64) {
    // SAFETY: only the process that has acquired a slot changes its position.
    unsafe {
        let slot = pg_sys::MyReplicationSlot.as_ref();
        if slot.is_some_and(|it| position > it.data.confirmed_flush) {
            pg_sys::LogicalConfirmReceivedLocation(position);
        }
    }
}

/// Updates `pg_stat_replication` with a reply's three positions and its time.
pub fn show_reply(positions: [u64; 3], at: pg_sys::TimestampTz) {
    // SAFETY: only this process writes its `WalSnd`, and the fields are aligned words.
    if let Some(own) = unsafe { pg_sys::MyWalSnd.as_mut() } {
        [own.write, own.flush, own.apply] = positions;
        own.replyTime = at;
    }
}

/// Updates `pg_stat_replication` with the position that is sent.
pub fn show_progress(sent: u64, has_caught_up: bool) {
    // SAFETY: as in `show_reply`.
    unsafe {
        if let Some(own) = pg_sys::MyWalSnd.as_mut() {
            own.sentPtr = sent;
            if has_caught_up {
                pg_sys::WalSndSetState(pg_sys::WalSndState::WALSNDSTATE_STREAMING);
            }
        }
    }
}

/// `wal_sender_timeout`, or `None` if it is off. Handles a pending reload first.
pub fn timeout_us() -> Option<u64> {
    // SAFETY: as the sender's own loop does.
    unsafe {
        if pg_sys::ConfigReloadPending != 0 {
            pg_sys::ConfigReloadPending = 0;
            pg_sys::ProcessConfigFile(pg_sys::GucContext::PGC_SIGHUP);
        }
        (pg_sys::wal_sender_timeout > 0).then(|| pg_sys::wal_sender_timeout as u64 * 1000)
    }
}

/// The text of the running command.
pub fn command() -> Vec<u8> {
    // SAFETY: the text is null or terminated.
    unsafe { super::copy_bytes(pg_sys::debug_query_string) }
}
