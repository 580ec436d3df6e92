//! Lets a commit that holds an `ACCESS EXCLUSIVE` lock wait for its synchronous standbys after it has released its locks.
//!
//! PostgreSQL waits before. But pglogical's WAL senders lock the indexes of a table whose rows they send, so they could
//! never send a transaction that has created, altered or truncated a table and written to it.

use crate::home;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, ResourceReleasePhase, SyncCommitLevel, XactEvent};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

const LOCAL: c_int = SyncCommitLevel::SYNCHRONOUS_COMMIT_LOCAL_FLUSH as c_int;

thread_local! {
    /// The session's `synchronous_commit`, while a commit runs with `local` instead.
    static SUSPENDED: Cell<Option<c_int>> = const { Cell::new(None) };
    /// Has the transaction committed without its wait?
    static OWES_WAIT: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: the callbacks take no argument, and the library is never unloaded.
    unsafe {
        pg_sys::RegisterXactCallback(Some(on_transaction), null_mut());
        pg_sys::RegisterResourceReleaseCallback(Some(on_release), null_mut());
    }
}

#[pg_guard]
extern "C-unwind" fn on_transaction(event: XactEvent::Type, _argument: *mut c_void) {
    const EXCLUSIVE: c_int = pg_sys::XACT_FLAGS_ACQUIREDACCESSEXCLUSIVELOCK as c_int;
    // SAFETY: variables of this process. The setting is restored before the transaction's settings are.
    unsafe {
        match event {
            XactEvent::XACT_EVENT_PRE_COMMIT
                if pg_sys::MyXactFlags & EXCLUSIVE != 0 && pg_sys::synchronous_commit > LOCAL =>
            {
                SUSPENDED.set(Some(pg_sys::synchronous_commit));
                pg_sys::synchronous_commit = LOCAL;
            }
            XactEvent::XACT_EVENT_COMMIT | XactEvent::XACT_EVENT_ABORT => {
                if let Some(level) = SUSPENDED.take() {
                    pg_sys::synchronous_commit = level;
                    OWES_WAIT.set(event == XactEvent::XACT_EVENT_COMMIT);
                }
            }
            _ => {}
        }
    }
}

#[pg_guard]
extern "C-unwind" fn on_release(
    phase: ResourceReleasePhase::Type,
    _is_commit: bool,
    is_top_level: bool,
    _argument: *mut c_void,
) {
    if phase != ResourceReleasePhase::RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level {
        return;
    }
    if OWES_WAIT.take() {
        // SAFETY: the commit still holds interrupts off, as the function requires.
        unsafe { pg_sys::SyncRepWaitForLSN(pg_sys::XactLastCommitEnd, true) };
    }
    home::acknowledge();
}
