//! A statement sees the newest catalog at every isolation level. So do the queries by which our event triggers capture it.

use super::stack;
use crate::mesh::scope::{Identity, Scope};
use crate::pg;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, QueryDesc};

fn is_stale() -> bool {
    pg::keeps_snapshot() && stack::has_frames() && Identity::current().scope() == Scope::Own
}

/// Before the executor starts: gives such a query a current snapshot.
///
/// # Safety
///
/// The query must be valid.
#[pg_guard]
pub unsafe extern "C-unwind" fn renew_snapshot(query: *mut QueryDesc) {
    // SAFETY: a query owns a registration of its snapshot, and registering the latest one copies it.
    unsafe {
        let old = (*query).snapshot;
        if is_stale() && !old.is_null() && !pg_sys::IsInParallelMode() {
            let new = pg_sys::RegisterSnapshot(pg_sys::GetLatestSnapshot());
            (*new).curcid = (*old).curcid;
            (*query).snapshot = new;
            pg_sys::UnregisterSnapshot(old);
        }
    }
}

/// Runs a step of the executor, which expects the query's snapshot to be the active one.
///
/// # Safety
///
/// The query must be valid. An error may jump over this frame; the rollback then removes the snapshot.
pub unsafe fn with_active(query: *mut QueryDesc, step: impl FnOnce()) {
    unsafe extern "C-unwind" {
        fn PushActiveSnapshot(snapshot: pg_sys::Snapshot);
        fn PopActiveSnapshot();
    }
    // SAFETY: the caller's promise.
    unsafe {
        if !is_stale() || (*query).snapshot.is_null() {
            return step();
        }
        PushActiveSnapshot((*query).snapshot);
        step();
        PopActiveSnapshot();
    }
}
