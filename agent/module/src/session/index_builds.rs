//! Lets `CREATE INDEX CONCURRENTLY` finish while this session waits for a stream, which may wait for that index.
//!
//! A build waits for older snapshots, because its index lacks rows that only they see. At `READ COMMITTED` the next query gets
//! a new snapshot, and the running ones have their plans already.

use crate::pg::{self, Call};
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;

/// The number of `ProcArrayLock` in `lwlocknames.h`.
const PROC_ARRAY_LOCK: usize = 4;

thread_local! {
    static IS_IGNORED: Cell<bool> = const { Cell::new(false) };
}

/// Builds ignore this session's snapshots until it is called with `false`, which a rollback does.
pub fn ignore_snapshots(ignored: bool) {
    let ignored = ignored && !pg::keeps_snapshot();
    if IS_IGNORED.replace(ignored) == ignored {
        return;
    }
    // SAFETY: sets the flag as set_indexsafe_procflags() does.
    unsafe {
        let lock = &raw mut (*pg_sys::MainLWLockArray.add(PROC_ARRAY_LOCK)).lock;
        let (own, flag) = (pg_sys::MyProc, pg_sys::PROC_IN_SAFE_IC as u8);
        pg_sys::LWLockAcquire(lock, pg_sys::LWLockMode::LW_EXCLUSIVE);
        (*own).statusFlags = (*own).statusFlags & !flag | if ignored { flag } else { 0 };
        *(*pg_sys::ProcGlobal)
            .statusFlags
            .add((*own).pgxactoff as usize) = (*own).statusFlags;
        pg_sys::LWLockRelease(lock);
    }
}

/// `pgaa.unblock_index_builds(waits)`
#[pg_guard]
pub extern "C-unwind" fn unblock_index_builds(call: Call) -> pg_sys::Datum {
    ignore_snapshots(call.value(0).value() != 0);
    0.into()
}
