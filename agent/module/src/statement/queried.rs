//! The tables that the queries of this transaction have used. A lock would also count `CREATE TABLE ... (LIKE ...)`.

use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, FunctionCallInfo};
use std::cell::RefCell;
use std::collections::BTreeSet;

thread_local! {
    static TABLES: RefCell<BTreeSet<u32>> = const { RefCell::new(BTreeSet::new()) };
}

/// Raises no error.
pub fn note(plan: &pg_sys::PlannedStmt) {
    // SAFETY: the list is null or holds OIDs.
    unsafe {
        if let Some(list) = plan.relationOids.as_ref() {
            let cells = std::slice::from_raw_parts(list.elements, list.length as usize);
            let _ = TABLES.try_with(|tables| {
                tables
                    .borrow_mut()
                    .extend(cells.iter().map(|cell| u32::from(cell.oid_value)))
            });
        }
    }
}

/// Call it at the end of a transaction.
pub fn clear() {
    let _ = TABLES.try_with(RefCell::take);
}

/// `pgaa.has_queried(relation)`
#[pg_guard]
pub unsafe extern "C-unwind" fn has_queried(call: FunctionCallInfo) -> Datum {
    // SAFETY: the function is strict, and takes an OID.
    let table = unsafe { pgrx::pg_getarg_datum_raw(call, 0) }.value() as u32;
    TABLES.with_borrow(|tables| tables.contains(&table)).into()
}
