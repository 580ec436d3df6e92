//! Reads the pages of an index and its table without changing them: no hint bit is set, and nothing is pruned.

use super::{Relation, Row};
use pgrx::pg_sys::{self, ItemPointerData, ScanDirection, ScanKeyData};
use std::ptr::null_mut;

/// The places of up to `count` index entries that match the keys, the last ones first. They may be of dead rows.
///
/// # Safety
///
/// The index must be a B-tree of the table, and the keys must have the numbers and types of its columns.
pub unsafe fn last_entries(
    table: &Relation,
    index: &Relation,
    keys: &mut [ScanKeyData],
    count: usize,
) -> Vec<ItemPointerData> {
    let (snapshot, length) = (&raw mut pg_sys::SnapshotAnyData, keys.len() as i32);
    // SAFETY: the caller's promise. Each place is copied before the scan continues.
    unsafe {
        let scan = pg_sys::index_beginscan(
            table.as_ptr(),
            index.as_ptr(),
            snapshot,
            #[cfg(feature = "pg18")]
            null_mut(),
            length,
            0,
        );
        pg_sys::index_rescan(scan, keys.as_mut_ptr(), length, null_mut(), 0);
        let next = || pg_sys::index_getnext_tid(scan, ScanDirection::BackwardScanDirection);
        let tuple_ids = std::iter::from_fn(|| next().as_ref().copied());
        let tuple_ids = tuple_ids.take(count).collect();
        pg_sys::index_endscan(scan);
        tuple_ids
    }
}

/// A version of a row, which may be dead or uncommitted.
pub struct Version<'a> {
    pub row: Row<'a>,
    /// Has its page room for another one, at least after pruning?
    pub has_room: bool,
}

/// Copies the first version to which an index entry leads.
///
/// # Safety
///
/// The table must be a heap, and the place must be of one of its indexes.
pub unsafe fn read_version(table: &Relation, mut tuple_id: ItemPointerData) -> Option<Version<'_>> {
    let (block, _) = pgrx::itemptr::item_pointer_get_both(tuple_id);
    let mut tuple = pg_sys::HeapTupleData::default();
    // SAFETY: the page is read under its lock, and the row is copied.
    unsafe {
        let buffer = pg_sys::ReadBuffer(table.as_ptr(), block);
        pg_sys::LockBuffer(buffer, pg_sys::BUFFER_LOCK_SHARE as _);
        let page = pg_sys::BufferGetPage!(buffer).get();
        let is_found = pg_sys::heap_hot_search_buffer(
            &raw mut tuple_id,
            table.as_ptr(),
            buffer,
            &raw mut pg_sys::SnapshotAnyData,
            &raw mut tuple,
            null_mut(),
            true,
        );
        let version = is_found.then(|| Version {
            row: Row::new(table, pg_sys::heap_copytuple(&raw mut tuple)),
            has_room: pg_sys::PageGetHeapFreeSpace(page) >= tuple.t_len as usize
                || (*page.cast::<pg_sys::PageHeaderData>()).pd_prune_xid
                    != pg_sys::InvalidTransactionId,
        });
        pg_sys::UnlockReleaseBuffer(buffer);
        version
    }
}
