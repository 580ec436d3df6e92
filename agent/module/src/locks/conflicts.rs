//! Follows up a conflict that the locks have not prevented.

use super::names;
use super::shared::{shared, wake_worker};
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::worker;
use crate::pg;
use crate::pg::Relation;
use pgrx::pg_sys::{self, Oid};
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;

/// After an absence, the nodes need this long to agree again on the authors of their rows.
const SETTLING_US: i64 = 5_000_000;

thread_local! {
    /// The table and the (sub)transaction of the last conflict.
    static LAST: Cell<(Oid, u32)> = const { Cell::new((Oid::INVALID, 0)) };
}

/// Call it when a replicated change has met a concurrent write. It opens an incident, and makes the row's writers ask each other again.
pub fn note_conflict(table: &Relation) {
    if !worker::applies_for_mesh() || !super::are_enabled() {
        return;
    }
    let current = (table.oid(), pg::current_xid());
    if LAST.replace(current) == current || names::locked_table(table).is_none() {
        return;
    }
    let is_due_to_absence = worker::remote_commit().at
        <= shared()
            .absence_ended_at
            .load(SeqCst)
            .saturating_add(SETTLING_US);
    if is_due_to_absence {
        shared()
            .conflicts
            .at(table.oid().to_u32().into())
            .store(table.oid().into(), SeqCst);
        wake_worker();
    }
    if let Some(function) =
        find_own_function(c"record_lost_writes", &[pg_sys::OIDOID, pg_sys::BOOLOID])
    {
        // SAFETY: the arguments have these types, and the function returns nothing.
        unsafe { call_with(function, &[table.oid().into(), is_due_to_absence.into()]) };
    }
}
