//! Gives a copied row the commit time of its original, as `VACUUM FULL` does: see `docs/design/maintenance.md`.

use crate::pg::{self, Call, OpenRelation};
use pgrx::{pg_guard, pg_sys};
use std::ptr::null_mut;

/// `pgaa.freeze_copy(relation, place, original)`: freezes a row that this transaction has inserted, with the raw xmin
/// `original`. The row then survives a rollback, so the table must be dropped after one.
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn freeze_copy(call: Call) -> pg_sys::Datum {
    let arguments = (call.oid(0), call.get(1), call.get(2));
    let ((Some(relation), Some(place), Some(original)), true) =
        (arguments, pg::runs_as_superuser())
    else {
        pgrx::error!("pgaa.freeze_copy must be called by a superuser, without nulls");
    };
    let table = OpenRelation::table(relation, pg_sys::RowExclusiveLock).keep_lock();
    if !table.is_heap() {
        pgrx::error!("pgaa.freeze_copy needs a table with the access method heap");
    }
    // SAFETY: the place is a tid, and the table is a heap. Reading a block checks its number.
    unsafe {
        let (block, offset) = pgrx::itemptr::item_pointer_get_both(*place.cast_mut_ptr());
        let buffer = pg_sys::ReadBuffer(table.as_ptr(), block);
        pg_sys::LockBuffer(buffer, pg_sys::BUFFER_LOCK_EXCLUSIVE as i32);
        let record = pg_sys::GenericXLogStart(table.as_ptr());
        let page = pg_sys::GenericXLogRegisterBuffer(record, buffer, 0);
        let Some(row) = tuple_header(page, offset)
            .as_mut()
            .filter(|row| is_new(row))
        else {
            pgrx::error!(
                "the row ({block},{offset}) is not one that this transaction has inserted"
            );
        };
        row.t_choice.t_heap.t_xmin = (original.value() as u32).into();
        row.t_infomask |= pg_sys::HEAP_XMIN_FROZEN as u16;
        pg_sys::GenericXLogFinish(record);
        pg_sys::UnlockReleaseBuffer(buffer);
    }
    0.into()
}

/// Null if the page has no such row.
///
/// # Safety
///
/// The page must belong to a heap.
unsafe fn tuple_header(page: pg_sys::Page, offset: u16) -> pg_sys::HeapTupleHeader {
    // SAFETY: the caller passes a heap page, and the offset is checked against it.
    unsafe {
        // pgrx has the accessors of pages for PostgreSQL 15 only.
        let header = page.cast::<pg_sys::PageHeaderData>();
        let first = (&raw const (*header).pd_linp).cast::<pg_sys::ItemIdData>();
        let end = page.add((*header).pd_lower.into()).cast_const().cast();
        let item = first.wrapping_add(usize::from(offset)).wrapping_sub(1);
        if !(first..end).contains(&item) {
            return null_mut();
        }
        if (*item).lp_flags() == pg_sys::LP_NORMAL {
            page.add((*item).lp_off() as usize).cast()
        } else {
            null_mut()
        }
    }
}

/// The result of an update doesn't count: indexes find it only if its xmin is the xmax of its predecessor.
fn is_new(row: &pg_sys::HeapTupleHeaderData) -> bool {
    let checked = pg_sys::HEAP_XMIN_FROZEN | pg_sys::HEAP_UPDATED | pg_sys::HEAP_XMAX_INVALID;
    // SAFETY: both variants of the union are plain integers, and the function reads the state of this process.
    u32::from(row.t_infomask) & checked == pg_sys::HEAP_XMAX_INVALID
        && unsafe { pg_sys::TransactionIdIsCurrentTransactionId(row.t_choice.t_heap.t_xmin) }
}
