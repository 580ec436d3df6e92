//! Ends a sender that would hold up the server's shutdown.
//!
//! PostgreSQL waits until all is sent, or the subscriber times out. A receiver whose spool is full never does.

use pgrx::pg_sys;
use std::cell::Cell;

/// How long a stream may stand still.
const STILL_MAX_US: u64 = 10_000_000;

thread_local! {
    static HAS_SENT: Cell<bool> = const { Cell::new(false) };
    /// The sender's position at the last check, and when that was.
    static CHECKED: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// Call it when a change is sent.
pub fn note_progress() {
    HAS_SENT.set(true);
}

/// Call it whenever the sender is awake. A receiver replies every few seconds.
pub fn check(now_us: u64) {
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
fn is_stopping() -> bool {
    std::fs::read("postmaster.pid").is_ok_and(|text| text.trim_ascii_end().ends_with(b"stopping"))
}
