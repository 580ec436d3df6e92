//! The tables that the queries of this transaction have used. A lock would also count `CREATE TABLE ... (LIKE ...)`.

use crate::pg::{self, Call};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum};
use std::cell::RefCell;
use std::collections::BTreeSet;

thread_local! {
    static TABLES: RefCell<BTreeSet<u32>> = const { RefCell::new(BTreeSet::new()) };
}

/// Raises no error.
pub fn note_plan(plan: &pg_sys::PlannedStmt) {
    // SAFETY: the list is null or holds OIDs.
    let used = unsafe { pg::list_oids(plan.relationOids) };
    let _ = TABLES.try_with(|tables| tables.borrow_mut().extend(used.map(u32::from)));
}

/// Call it at the end of a transaction.
pub fn clear() {
    let _ = TABLES.try_with(RefCell::take);
}

/// `pgaa.has_queried(relation)`
#[pg_guard]
pub extern "C-unwind" fn has_queried(call: Call) -> Datum {
    let table = call.value(0).value() as u32;
    TABLES.with_borrow(|tables| tables.contains(&table)).into()
}
