//! Wraps the heap's functions that write or lock a row. So [locks hold across nodes](crate::locks), the module knows what a
//! transaction writes, and a large job holds up no stream: see `docs/design/spool.md`.

use super::freezing;
use super::home::undo_log;
use super::job_pace::keep_pace;
use super::mesh_locks::after_write;
use crate::locks::heap::{self, RowOperation};
use crate::locks::{acquire, moves};
use crate::mesh::{flow, worker};
use crate::pg::index::Slot;
use crate::pg::{self, patch};
use crate::rows::local_writes;
use pgrx::pg_sys::{
    self, CommandId, ItemPointer, LockTupleMode, LockWaitPolicy, Relation, TM_FailureData,
    TM_Result,
};
use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::Ordering::Relaxed;

/// An argument that is only passed on.
type Pointer = *mut c_void;

/// False or 0 if an update needs no new index entries.
#[cfg(feature = "pg15")]
type UpdatedIndexes = bool;
#[cfg(not(feature = "pg15"))]
type UpdatedIndexes = c_int;

/// Replaces an entry of the heap's access method with a function that runs a block first. Another block may change the result.
macro_rules! wrap {
    (
        $entry:ident($table:ident: Relation, $($name:ident: $kind:ty),*) $(-> $result:ty)? { $($first:tt)* }
        $(then |$outcome:ident| $last:block)?
    ) => {{
        type Entry = Option<unsafe extern "C-unwind" fn(Relation, $($kind),*) $(-> $result)?>;
        static mut NEXT: Entry = None;
        unsafe extern "C-unwind" fn wrapper(table: Relation, $($name: $kind),*) $(-> $result)? {
            // SAFETY: the caller has opened the table.
            let $table = unsafe { pg::Relation::from_ptr(table) };
            $($first)*
            // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
            let next = || unsafe { NEXT.unwrap_unchecked()(table, $($name),*) };
            $(let next = || {
                let $outcome = next();
                $last
            };)?
            next()
        }
        // SAFETY: runs once, in the postmaster's only thread. The heap has all entries, with these signatures.
        unsafe {
            let entry = &raw const (*pg_sys::GetHeapamTableAmRoutine()).$entry;
            NEXT = *entry.cast::<Entry>();
            patch::overwrite_entry(entry.cast(), wrapper as _)
        }
    }};
}

pub fn install() {
    let outcomes = [
        wrap!(tuple_insert(table: Relation, row: Slot, command: CommandId, options: c_int, bulk: Pointer) {
            before_insert(table);
            let options = options | rewrite_options(table.class());
        } then |_outcome| {
            after_write(table, &[row], None);
            undo_log::log_inserts(table, &[row]);
        }),
        wrap!(tuple_complete_speculative(table: Relation, row: Slot, token: u32, is_kept: bool) {} then |_outcome| {
            undo_log::log_inserts(table, is_kept.then_some(row).as_slice())
        }),
        wrap!(tuple_insert_speculative(table: Relation, row: Slot, command: CommandId, options: c_int, bulk: Pointer, token: u32) {
            before_insert(table);
        } then |_outcome| {
            after_write(table, &[row], None)
        }),
        wrap!(multi_insert(table: Relation, rows: *const Slot, count: c_int, command: CommandId, options: c_int, bulk: Pointer) {
            before_insert(table);
        } then |_outcome| {
            // SAFETY: the caller passes so many rows.
            let rows = unsafe { std::slice::from_raw_parts(rows, count as usize) };
            after_write(table, rows, None);
            undo_log::log_inserts(table, rows);
        }),
        wrap!(tuple_update(
            table: Relation, place: ItemPointer, row: Slot, command: CommandId, snapshot: Pointer, crosscheck: Pointer,
            waits: bool, failure: Pointer, lock: Pointer, indexes: *mut UpdatedIndexes
        ) -> TM_Result::Type {
            before_write(table);
            // SAFETY: the caller passes a place.
            let old = unsafe { *place };
            heap::enter(table, &RowOperation::write(old, Some(row)));
        } then |outcome| {
            acquire::leave();
            // SAFETY: the heap has said whether the row needs new entries.
            if outcome == TM_Result::TM_Ok && unsafe { *indexes } != UpdatedIndexes::default() {
                after_write(table, &[row], Some(old));
            }
            if outcome == TM_Result::TM_Ok {
                undo_log::log_update_or_delete(table, old, Some(row));
            }
            outcome
        }),
        wrap!(tuple_delete(
            table: Relation, place: ItemPointer, command: CommandId, snapshot: Pointer, crosscheck: Pointer, waits: bool, failure: Pointer,
            moves: bool
        ) -> TM_Result::Type {
            before_write(table);
            if worker::applies_for_mesh() {
                moves::note_delete(table);
            }
            // SAFETY: the caller passes a place.
            let old = unsafe { *place };
            heap::enter(table, &RowOperation::write(old, None));
        } then |outcome| {
            acquire::leave();
            if outcome == TM_Result::TM_Ok {
                undo_log::log_update_or_delete(table, old, None);
            }
            outcome
        }),
        #[cfg(feature = "pg15")]
        wrap!(relation_set_new_filenode(table: Relation, file: Pointer, persistence: c_char, frozen: Pointer, multi: Pointer) {
            undo_log::log_truncate(table);
        }),
        #[cfg(not(feature = "pg15"))]
        wrap!(relation_set_new_filelocator(table: Relation, file: Pointer, persistence: c_char, frozen: Pointer, multi: Pointer) {
            undo_log::log_truncate(table);
        }),
        wrap!(relation_nontransactional_truncate(table: Relation,) {
            undo_log::log_truncate(table);
        }),
        wrap!(relation_vacuum(table: Relation, options: *mut pg_sys::VacuumParams, strategy: Pointer) {
            if freezing::keeps_frozen_id(table) {
                return;
            }
            // SAFETY: the caller passes its options, and may use them again for the next table.
            let mut own = unsafe { *options };
            freezing::spare_recent_rows(table, &mut own);
            let options = &raw mut own;
        }),
        wrap!(relation_copy_for_cluster(
            table: Relation, copy: Pointer, index: Pointer, sorts: bool, oldest: u32, frozen_id: *mut pg_sys::TransactionId, multi: Pointer,
            rows: Pointer, removed: Pointer, dead: Pointer
        ) {} then |_outcome| {
            // SAFETY: the caller passes the ID that it gives the copy.
            freezing::limit_frozen_id(table, unsafe { &mut *frozen_id })
        }),
        wrap!(tuple_lock(
            table: Relation, place: ItemPointer, snapshot: Pointer, row: Pointer, command: CommandId, mode: LockTupleMode::Type,
            policy: LockWaitPolicy::Type, flags: u8, failure: *mut TM_FailureData
        ) -> TM_Result::Type {
            let follows = u32::from(flags) & pg_sys::TUPLE_LOCK_FLAG_FIND_LAST_VERSION != 0;
            let wanted = || RowOperation {
                // SAFETY: the caller passes a place. The heap changes it when it follows updates.
                place: unsafe { *place }, mode, policy, follows, retries: !follows, replacement: None, deletes: false,
            };
            if !heap::enter(table, &wanted()) {
                return TM_Result::TM_WouldBlock;
            }
        } then |outcome| {
            // SAFETY: the heap has set this field.
            let is_skipped = outcome == TM_Result::TM_Ok && unsafe { (*failure).traversed } && !heap::confirm(table, &wanted());
            acquire::leave();
            if is_skipped { TM_Result::TM_WouldBlock } else { outcome }
        }),
    ];
    if let Some(error) = outcomes.into_iter().find_map(Result::err) {
        pgrx::error!("pgaa's server module doesn't support this build of PostgreSQL: {error}");
    }
}

fn before_insert(table: &pg::Relation) {
    before_write(table);
    if worker::applies_for_mesh() {
        moves::note_insert(table);
    } else {
        heap::before_insert(table);
    }
}

fn before_write(table: &pg::Relation) {
    if worker::applies_for_mesh() {
        local_writes::note_applied(table);
    } else {
        keep_pace();
        local_writes::note_write(table);
        super::flow::note_write(table);
    }
}

/// Keeps the rows of a table rewrite out of logical decoding, as `VACUUM FULL` does. Each node rewrites its own table.
///
/// This avoids a weakness of PostgreSQL: logical decoding discards the rows of a rewrite only after it has collected them in the reorder
/// buffer. So each WAL sender would buffer the whole table for nothing.
fn rewrite_options(table: &pg_sys::FormData_pg_class) -> c_int {
    let is_rewrite = table.relrewrite != pg_sys::InvalidOid
        && flow::shared_state().database.load(Relaxed) == pg::database_oid().to_u32();
    if is_rewrite {
        pg_sys::TABLE_INSERT_NO_LOGICAL.cast_signed()
    } else {
        0
    }
}
