//! Writes one row as PostgreSQL's own logical replication does: with constraints, generated columns, indexes and
//! replica triggers.

use super::table::Table;
use crate::internal_trigger;
use crate::result_relation::result_relation;
use crate::row::Row;
use pgrx::pg_sys;
use std::ptr::null_mut;

/// Inserts, updates or deletes. `old` must be locked. Returns the row that was stored.
pub fn write(table: &Table, old: Option<Row>, new: Option<Row>) -> Option<Row> {
    execute(table, [old, new], true)
}

/// An update that no `CHECK` constraint refuses.
pub fn write_unchecked(table: &Table, old: Row, new: Row) -> Option<Row> {
    execute(table, [Some(old), Some(new)], false)
}

fn execute(table: &Table, [old, new]: [Option<Row>; 2], is_checked: bool) -> Option<Row> {
    // SAFETY: the sequence of worker.c in PostgreSQL. A locked row needs no recheck, so that state stays unused.
    unsafe {
        let state = pg_sys::CreateExecutorState();
        (*state).es_output_cid = pg_sys::GetCurrentCommandId(true);
        let mut recheck = pg_sys::EPQState::default();
        let target = result_relation(state, table.relation);
        if !is_checked {
            // PostgreSQL takes these for the compiled checks, and one that is null passes.
            let none = pg_sys::MemoryContextAllocZero(
                (*state).es_query_cxt,
                size_of::<usize>() * table.checks().len(),
            )
            .cast();
            #[cfg(not(feature = "pg18"))]
            let checks = &mut (*target).ri_ConstraintExprs;
            #[cfg(feature = "pg18")]
            let checks = &mut (*target).ri_CheckConstraintExprs;
            *checks = none;
        }
        if let Some(triggers) = (*target).ri_TrigDesc.as_mut() {
            internal_trigger::hide(
                triggers,
                &[internal_trigger::KEEP_NEWER, internal_trigger::SEND],
            );
        }
        let [old, new] = [old, new].map(|row| {
            let tuple = row?.tuple();
            let slot = pg_sys::table_slot_create(table.relation, &raw mut (*state).es_tupleTable);
            pg_sys::ExecForceStoreHeapTuple(tuple, slot, false);
            (*slot).tts_tid = (*tuple).t_self;
            Some(slot)
        });
        pg_sys::PushActiveSnapshot(pg_sys::GetLatestSnapshot());
        (*state).es_snapshot = pg_sys::GetActiveSnapshot();
        pg_sys::AfterTriggerBeginQuery();
        pg_sys::ExecOpenIndices(target, false);
        match (old, new) {
            (Some(old), Some(new)) => {
                pg_sys::ExecSimpleRelationUpdate(target, state, &mut recheck, old, new)
            }
            (Some(old), None) => pg_sys::ExecSimpleRelationDelete(target, state, &mut recheck, old),
            (None, Some(new)) => pg_sys::ExecSimpleRelationInsert(target, state, new),
            (None, None) => {}
        }
        // A replica trigger may have skipped the row.
        let stored = new
            .filter(|slot| (**slot).tts_tid.ip_posid != 0)
            .map(|slot| {
                let tuple =
                    pg_sys::heap_copytuple(pg_sys::ExecFetchSlotHeapTuple(slot, false, null_mut()));
                (*tuple).t_self = (*slot).tts_tid;
                Row::new(table.relation, tuple)
            });
        pg_sys::ExecCloseIndices(target);
        pg_sys::AfterTriggerEndQuery(state);
        pg_sys::ExecCloseResultRelations(state);
        pg_sys::ExecResetTupleTable((*state).es_tupleTable, false);
        pg_sys::FreeExecutorState(state);
        pg_sys::PopActiveSnapshot();
        pg_sys::CommandCounterIncrement();
        stored
    }
}

/// Always true unless the table is a partition.
pub fn fits_partition(table: &Table, row: Row) -> bool {
    // SAFETY: the table is open. The slot and the compiled constraint end with the executor's state.
    unsafe {
        if !(*(*table.relation).rd_rel).relispartition {
            return true;
        }
        let state = pg_sys::CreateExecutorState();
        let target = result_relation(state, table.relation);
        let slot = pg_sys::table_slot_create(table.relation, &raw mut (*state).es_tupleTable);
        pg_sys::ExecForceStoreHeapTuple(row.tuple(), slot, false);
        let fits = pg_sys::ExecPartitionCheck(target, slot, state, false);
        pg_sys::ExecResetTupleTable((*state).es_tupleTable, true);
        pg_sys::FreeExecutorState(state);
        fits
    }
}

/// Opens a table and works on it as its owner, who can't become another role or leave a setting behind.
pub fn as_owner<T>(oid: pg_sys::Oid, work: impl FnOnce(&Table) -> T) -> T {
    let (mut user, mut context) = (pg_sys::InvalidOid, 0);
    // SAFETY: the table stays open during the work. After an error the abort restores user and settings.
    unsafe {
        let relation = pg_sys::table_open(oid, pg_sys::RowExclusiveLock as i32);
        let class = &*(*relation).rd_rel;
        if class.relkind.to_ne_bytes() != [pg_sys::RELKIND_RELATION]
            || (*relation).rd_tableam != pg_sys::GetHeapamTableAmRoutine()
        {
            pgrx::ereport!(
                ERROR,
                pgrx::PgSqlErrorCode::ERRCODE_WRONG_OBJECT_TYPE,
                "a replicated change needs an ordinary table"
            );
        }
        pg_sys::GetUserIdAndSecContext(&mut user, &mut context);
        let restricted =
            pg_sys::SECURITY_LOCAL_USERID_CHANGE | pg_sys::SECURITY_RESTRICTED_OPERATION;
        pg_sys::SetUserIdAndSecContext(class.relowner, context | restricted as i32);
        let level = pg_sys::NewGUCNestLevel();
        let result = work(&Table::new(relation));
        pg_sys::AtEOXact_GUC(false, level);
        pg_sys::SetUserIdAndSecContext(user, context);
        pg_sys::table_close(relation, pg_sys::NoLock as i32);
        result
    }
}
