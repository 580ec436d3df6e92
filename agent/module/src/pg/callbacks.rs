//! Registers callbacks that last until the process exits. Of each kind, the last one registered runs first.

use pgrx::pg_guard;
use pgrx::pg_sys::{self, ResourceReleasePhase, SubTransactionId, SubXactEvent, XactEvent};
use std::ffi::{c_int, c_void};
use std::mem::transmute;

/// A resource manager's `rm_decode`.
pub type Decode =
    unsafe extern "C-unwind" fn(*mut pg_sys::LogicalDecodingContext, *mut pg_sys::XLogRecordBuffer);

pub fn on_transaction(callback: fn(XactEvent::Type)) {
    #[pg_guard]
    unsafe extern "C-unwind" fn run(event: XactEvent::Type, callback: *mut c_void) {
        // SAFETY: the argument is the function that was registered.
        unsafe { transmute::<*mut c_void, fn(XactEvent::Type)>(callback)(event) }
    }
    // SAFETY: the library is never unloaded.
    unsafe { pg_sys::RegisterXactCallback(Some(run), callback as *mut c_void) }
}

pub fn on_subtransaction_abort(callback: fn(SubTransactionId)) {
    #[pg_guard]
    unsafe extern "C-unwind" fn run(
        event: SubXactEvent::Type,
        ended: SubTransactionId,
        _parent: SubTransactionId,
        callback: *mut c_void,
    ) {
        if event == SubXactEvent::SUBXACT_EVENT_ABORT_SUB {
            // SAFETY: the argument is the function that was registered.
            unsafe { transmute::<*mut c_void, fn(SubTransactionId)>(callback)(ended) }
        }
    }
    // SAFETY: the library is never unloaded.
    unsafe { pg_sys::RegisterSubXactCallback(Some(run), callback as *mut c_void) }
}

/// The callback runs for each resource owner of a top-level transaction, after its locks are released.
pub fn on_locks_released(callback: fn(is_commit: bool)) {
    #[pg_guard]
    unsafe extern "C-unwind" fn run(
        phase: ResourceReleasePhase::Type,
        is_commit: bool,
        is_top_level: bool,
        callback: *mut c_void,
    ) {
        if phase == ResourceReleasePhase::RESOURCE_RELEASE_AFTER_LOCKS && is_top_level {
            // SAFETY: the argument is the function that was registered.
            unsafe { transmute::<*mut c_void, fn(bool)>(callback)(is_commit) }
        }
    }
    // SAFETY: the library is never unloaded.
    unsafe { pg_sys::RegisterResourceReleaseCallback(Some(run), callback as *mut c_void) }
}

/// Replaces the decoder of a resource manager in this process. Returns the previous one.
///
/// # Safety
///
/// The manager must exist, and `decode` must accept its records.
pub unsafe fn replace_decoder(manager: pg_sys::RmgrIds::Type, decode: Decode) -> Option<Decode> {
    // SAFETY: the caller's promise.
    unsafe { (*resource_manager(manager)).rm_decode.replace(decode) }
}

/// An entry of this process's own copy of `RmgrTable`.
pub fn resource_manager(manager: pg_sys::RmgrIds::Type) -> *mut pg_sys::RmgrData {
    (&raw mut pg_sys::RmgrTable)
        .cast::<pg_sys::RmgrData>()
        .wrapping_add(manager as usize)
}

/// The callback runs when this process exits, while it can still use shared memory and transactions.
pub fn before_exit(callback: extern "C-unwind" fn(c_int, pg_sys::Datum)) {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::before_shmem_exit(Some(callback), 0.into()) }
}

/// The callback gets a relation whose definition has changed, or the invalid OID for all.
pub fn on_invalidation(callback: extern "C-unwind" fn(pg_sys::Datum, pg_sys::Oid)) {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::CacheRegisterRelcacheCallback(Some(callback), 0.into()) }
}

/// The callback runs when a role, a membership or a database's owner may have changed.
pub fn on_role_change(callback: extern "C-unwind" fn(pg_sys::Datum, c_int, u32)) {
    use pg_sys::SysCacheIdentifier::{AUTHMEMROLEMEM, AUTHOID, DATABASEOID};
    for cache in [AUTHOID, AUTHMEMROLEMEM, DATABASEOID] {
        // SAFETY: the callback takes no argument, and the library is never unloaded.
        unsafe { pg_sys::CacheRegisterSyscacheCallback(cache as c_int, Some(callback), 0.into()) }
    }
}
