//! Ends a sender that would hold up the server's shutdown.
//!
//! This avoids a weakness of PostgreSQL: at a shutdown, a logical WAL sender waits until its subscriber has confirmed all that was sent, or
//! times out. It is discussed in <https://www.mail-archive.com/pgsql-hackers@lists.postgresql.org/msg212279.html>.
//!
//! A receiver whose spool is full neither confirms nor times out. Nor does a consumer that answers but confirms nothing. Ending their
//! senders loses nothing, because their slots retain the changes that they lack.

use crate::mesh::flow::now_us;
use crate::pg::client::{Methods, PqCommMethods};
use pgrx::pg_sys;
use std::cell::Cell;
use std::ffi::c_int;

/// How long a stream may stand still.
const STILL_MAX_US: u64 = 10_000_000;

thread_local! {
    static HAS_SENT: Cell<bool> = const { Cell::new(false) };
    /// The sender's position at the last check, and when that was.
    static CHECKED: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

static mut SOCKET: *const Methods = std::ptr::null();

/// Call it once in a WAL sender that is not the mesh's.
pub fn watch_consumer() {
    // SAFETY: variables of this process. Both tables live as long as it does.
    unsafe {
        SOCKET = PqCommMethods;
        PqCommMethods = Box::leak(Box::new(Methods {
            flush_if_writable,
            ..*SOCKET
        }));
    }
}

/// The sender calls it in each of its loops.
unsafe extern "C-unwind" fn flush_if_writable() -> c_int {
    check_receiver(now_us());
    // SAFETY: passes the call on.
    unsafe { ((*SOCKET).flush_if_writable)() }
}

/// Call it when a change is sent.
pub fn note_progress() {
    HAS_SENT.set(true);
}

/// Call it whenever the sender is awake. A receiver replies every few seconds.
#[pgrx::pg_guard]
pub extern "C-unwind" fn check_receiver(now_us: u64) {
    if now_us < CHECKED.get().1 + STILL_MAX_US {
        return;
    }
    // SAFETY: only this process writes its `WalSnd`.
    let (sent, flushed) = unsafe {
        pg_sys::MyWalSnd
            .as_ref()
            .map_or((0, 0), |it| (it.sentPtr, it.flush))
    };
    let (before, _) = CHECKED.replace((sent, now_us));
    if !HAS_SENT.take() && before == sent && flushed < sent && is_stopping() {
        // SAFETY: as the sender does at `wal_sender_timeout`.
        unsafe {
            pg_sys::whereToSendOutput = pg_sys::CommandDest::DestNone;
            pg_sys::proc_exit(0);
        }
    }
}

/// As `pg_ctl` finds it out.
pub fn is_stopping() -> bool {
    std::fs::read("postmaster.pid").is_ok_and(|text| text.trim_ascii_end().ends_with(b"stopping"))
}
