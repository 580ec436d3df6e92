//! PostgreSQL accepts a SQL function without `IMMUTABLE` in an index, a generated column or a partition key if the inlined
//! body is immutable. The mesh's processes don't inline users' functions, because they confine each call. So while they repeat
//! a statement that its author's server has accepted, their catalog cache calls such functions immutable.

use super::{adapt, stack};
use crate::mesh::worker;
use crate::pg::Procedure;
use pgrx::pg_sys::{self, Oid};
use std::cell::Cell;
use std::ffi::c_char;

/// `SQLlanguageId`
const SQL: u32 = 14;

thread_local! {
    static HAS_CHANGED: Cell<bool> = const { Cell::new(false) };
}

unsafe extern "C-unwind" {
    fn CatalogCacheFlushCatalog(catalog: Oid);
}

/// Call it for a function that the planner is kept from inlining. A statement that computes values must see the true
/// volatility, so `pgaa.run_change()` asks for this only after PostgreSQL has refused the statement.
pub fn assume_immutable(function: Oid) {
    let is_wanted = || !worker::applies_for_mesh() || adapt::is_set(c"pgaa.assume_immutable");
    if !stack::checks_volatility() || !is_wanted() {
        return;
    }
    if let Some(row) = Procedure::find(function).filter(|row| row.prolang.to_u32() == SQL) {
        let form = row.entry().form::<pg_sys::FormData_pg_proc>();
        // SAFETY: the entry is pinned, and is this process's copy.
        unsafe { (*form).provolatile = pg_sys::PROVOLATILE_IMMUTABLE as c_char };
        HAS_CHANGED.set(true);
    }
}

/// Discards the changed entries, and the plans that depend on them.
pub fn restore_cache() {
    if HAS_CHANGED.take() {
        // SAFETY: reads no catalog, and raises no error.
        unsafe { CatalogCacheFlushCatalog(pg_sys::ProcedureRelationId) }
    }
}
