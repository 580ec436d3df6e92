//! Leaves out of the slot `pgaa_deletes` what the agent would discard: see `docs/design/row-check.md`.
//!
//! Printing and filtering the rows of a bulk insert would take longer than replicating them.

use super::unreadable::DecodedChange;
use super::worker;
use crate::pg::{self, Relation};
use pgrx::pg_sys::ReorderBufferChangeType::{
    REORDER_BUFFER_CHANGE_DELETE, REORDER_BUFFER_CHANGE_INSERT,
};
use std::cell::Cell;

thread_local! {
    /// The next change shows whether the row has moved to another partition.
    static FOLLOWS_DELETE: Cell<bool> = const { Cell::new(false) };
}

/// Notes a change, and returns whether the output plug-in has to print it.
///
/// # Safety
///
/// The arguments must be those that PostgreSQL has passed for a change.
pub unsafe fn select_change(decoded: DecodedChange) -> bool {
    // SAFETY: the caller's promise. Such a change has its rows in `tp`.
    unsafe {
        let (change, table) = (&*decoded.change, Relation::from_ptr(decoded.table));
        let follows_delete = FOLLOWS_DELETE.replace(change.action == REORDER_BUFFER_CHANGE_DELETE);
        if pg::name_text(&(*(*decoded.context).slot).data.name) != c"pgaa_deletes" {
            return true;
        }
        if table.name() == c"undo_log" && table.schema() == worker::own_schema() {
            return false;
        }
        follows_delete
            || !change.data.tp.oldtuple.is_null()
            || change.action == REORDER_BUFFER_CHANGE_DELETE
            || change.action == REORDER_BUFFER_CHANGE_INSERT
                && table.name() == c"row_change"
                && table.schema() == worker::own_schema()
    }
}
