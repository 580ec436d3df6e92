//! Keeps the executor's state of a table from one replicated row to the next, as a statement does for its rows.
//!
//! Opening a table's indexes and compiling its constraints takes about as long as writing a row.

use super::internal_trigger;
use crate::pg::{self, Executor, OpenRelation, Relation};
use pgrx::pg_sys::{self, Oid};
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;

/// A transaction that writes more tables in turn gets a new state for each row.
const TABLES_MAX: usize = 32;

struct CachedExecutor {
    /// `None` while it is in use. It is dropped before its table.
    executor: Option<Executor<'static>>,
    table: OpenRelation,
}

// After an error the worker exits, and the rollback frees these.
thread_local! {
    static KEPT: RefCell<ManuallyDrop<Vec<CachedExecutor>>> = const { RefCell::new(ManuallyDrop::new(Vec::new())) };
    static IS_STALE: Cell<bool> = const { Cell::new(false) };
}

/// Call it before a worker writes a row of this table, which must be locked. [`release_all`] must precede all else that its
/// transaction does.
pub fn keep_open(table: &Relation) {
    let is_kept = |all: &[CachedExecutor]| all.iter().any(|it| it.table.oid() == table.oid());
    // A subtransaction can't release what its parent has opened, and would release its own.
    if pg::is_in_subtransaction() || !IS_STALE.get() && KEPT.with_borrow(|all| is_kept(all)) {
        return;
    }
    // A trigger may truncate or alter another table, which must not be open then.
    let is_plain = !internal_trigger::has_replica_triggers(table)
        && pg::generated::stored_columns(table).is_empty();
    if !is_plain || IS_STALE.get() || KEPT.with_borrow(|all| all.len()) == TABLES_MAX {
        release_all();
    }
    if let Some(table) = is_plain
        .then(|| OpenRelation::cached(table.oid()))
        .flatten()
    {
        // SAFETY: the table stays open as long as the executor, and the transaction's memory outlives both.
        let mut executor = unsafe {
            let outer = pg_sys::MemoryContextSwitchTo(pg_sys::TopTransactionContext);
            let executor = Executor::new(Relation::from_ptr(table.as_ptr()));
            pg_sys::MemoryContextSwitchTo(outer);
            executor
        };
        executor.skip_triggers();
        let executor = Some(executor);
        KEPT.with_borrow_mut(|all| all.push(CachedExecutor { executor, table }));
    }
}

/// Closes all tables. Call it outside of subtransactions.
pub fn release_all() {
    IS_STALE.set(false);
    drop(KEPT.with_borrow_mut(|all| std::mem::take(&mut **all)));
}

/// A table's definition has changed; with the invalid OID, that of any.
pub(super) fn invalidate_table(table: Oid) {
    let is_meant = |it: &CachedExecutor| table == Oid::INVALID || it.table.oid() == table;
    if KEPT.try_with(|all| all.borrow().iter().any(is_meant)) == Ok(true) {
        IS_STALE.set(true);
    }
}

/// Runs `work` with the state that is kept for the table, or else with a new one.
pub fn with_executor<'a, T>(table: &'a Relation, work: impl FnOnce(&mut Executor<'a>) -> T) -> T {
    let exchange = |executor| {
        KEPT.with_borrow_mut(|all| {
            let kept = all.iter_mut().find(|it| it.table.oid() == table.oid())?;
            std::mem::replace(&mut kept.executor, executor)
        })
    };
    let is_usable = !IS_STALE.get() && !pg::is_in_subtransaction();
    let Some(mut executor): Option<Executor<'a>> = is_usable.then(|| exchange(None)).flatten()
    else {
        return work(&mut Executor::new(table));
    };
    let result = work(&mut executor);
    // SAFETY: restores the lifetime that it had.
    exchange(Some(unsafe {
        std::mem::transmute::<Executor<'a>, Executor<'static>>(executor)
    }));
    result
}
