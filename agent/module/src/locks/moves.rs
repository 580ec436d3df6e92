//! Recognises a row that another node has moved to another partition.
//!
//! On one server, a transaction that tries to lock such a row fails with 40001, instead of finding it deleted. The
//! stream carries the move as a delete and an insert. So a replicated transaction counts as a mover if it inserts into
//! one partition right after it has deleted from another.

use super::shared::shared;
use crate::pg;
use crate::pg::Relation;
use pgrx::pg_sys::Oid;
use pgrx::{PgSqlErrorCode, ereport, pg_guard};
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;

thread_local! {
    /// The partition from which this apply worker has just deleted a row, and the ID of the deleting (sub)transaction.
    static DELETED: Cell<Option<(Oid, u32)>> = const { Cell::new(None) };
}

/// Call it before an apply worker deletes a row.
#[pg_guard]
pub extern "C-unwind" fn note_delete(table: &Relation) {
    DELETED.set(
        table
            .class()
            .relispartition
            .then(|| (table.oid(), pg::current_xid())),
    );
}

/// Call it before an apply worker inserts a row.
pub fn note_insert(table: &Relation) {
    if table.class().relispartition
        && let Some((from, xid)) = DELETED.take()
        && from != table.oid()
        && pg::is_own_xid(xid.into())
    {
        shared().partition_movers.at(xid.into()).store(xid, SeqCst);
    }
}

/// Raises PostgreSQL's error for a moved row if `deleter`, which has deleted a row of this table, was a mover.
pub fn refuse_if_moved(table: &Relation, deleter: u32) {
    if table.class().relispartition
        && deleter != 0
        && shared().partition_movers.at(deleter.into()).load(SeqCst) == deleter
    {
        let message =
            "tuple to be locked was already moved to another partition due to concurrent update";
        ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_T_R_SERIALIZATION_FAILURE,
            message
        );
    }
}
