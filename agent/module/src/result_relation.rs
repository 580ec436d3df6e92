//! The executor's state for writing to a table.

use pgrx::pg_sys::{self, ResultRelInfo};
use std::ptr::null_mut;

/// A minor release of PostgreSQL can enlarge the structure, as 15.9 did.
const SPARE_BYTES: usize = 256;

/// # Safety
///
/// The table must be open. The result ends with the executor's state.
pub unsafe fn result_relation(
    state: *mut pg_sys::EState,
    table: pg_sys::Relation,
) -> *mut ResultRelInfo {
    // SAFETY: the caller's promise.
    unsafe {
        let size = size_of::<ResultRelInfo>() + SPARE_BYTES;
        let target = pg_sys::MemoryContextAllocZero((*state).es_query_cxt, size).cast();
        pg_sys::InitResultRelInfo(target, table, 0, null_mut(), 0);
        target
    }
}
