//! Keeps the rows of a table rewrite out of logical decoding, as `VACUUM FULL` does.
//!
//! Each node rewrites its own table. A sender would buffer all those rows before it found out that it must discard them.

use crate::mesh::flow;
use crate::pg::{self, patch};
use pgrx::pg_sys::{self, BulkInsertStateData, CommandId, Relation, TupleTableSlot};
use std::ffi::c_int;
use std::sync::atomic::Ordering::Relaxed;

static mut NEXT: Option<
    unsafe extern "C-unwind" fn(
        Relation,
        *mut TupleTableSlot,
        CommandId,
        c_int,
        *mut BulkInsertStateData,
    ),
> = None;

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread. The replacement has the entry's signature.
    let outcome = unsafe {
        let entry = &raw const (*pg_sys::GetHeapamTableAmRoutine()).tuple_insert;
        NEXT = *entry;
        patch::overwrite(entry.cast(), insert as _)
    };
    if let Err(error) = outcome {
        pgrx::error!("pgaa's server module doesn't support this build of PostgreSQL: {error}");
    }
}

unsafe extern "C-unwind" fn insert(
    table: Relation,
    row: *mut TupleTableSlot,
    command: CommandId,
    mut options: c_int,
    bulk: *mut BulkInsertStateData,
) {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        if (*(*table).rd_rel).relrewrite != pg_sys::InvalidOid
            && flow::shared().database.load(Relaxed) == pg::database().to_u32()
        {
            options |= pg_sys::TABLE_INSERT_NO_LOGICAL.cast_signed();
        }
        if let Some(next) = NEXT {
            next(table, row, command, options, bulk);
        }
    }
}
