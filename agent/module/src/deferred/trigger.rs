//! The trigger through which the module sees what pglogical writes to a table with a deferrable constraint.

use super::{for_each_index, watch};
use crate::confine::scope::{Identity, Scope};
use crate::own_function::own_function;
use crate::result_relation::result_relation;
use crate::worker;
use pgrx::{pg_guard, pg_sys};
use std::ffi::{CStr, c_char, c_int};
use std::ptr::{null, null_mut};

/// Triggers fire in the order of their names. One that came earlier would fire twice for an insert.
const NAME: &CStr = c"!pgaa_defer";

/// `pgaa.replace_defer_trigger(relation, replaced)`
#[pg_guard]
pub unsafe extern "C-unwind" fn replace(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: the arguments have the types of the function's definition. PostgreSQL checks and locks the objects.
    unsafe {
        if !pg_sys::superuser() {
            pgrx::error!("this function needs a superuser");
        }
        if let Some(trigger) = pgrx::pg_getarg(call, 1) {
            let address = pg_sys::ObjectAddress {
                classId: pg_sys::TriggerRelationId,
                objectId: trigger,
                objectSubId: 0,
            };
            let flags = pg_sys::PERFORM_DELETION_INTERNAL as c_int;
            pg_sys::performDeletion(&address, pg_sys::DropBehavior::DROP_RESTRICT, flags);
        }
        if let Some(table) = pgrx::pg_getarg(call, 0) {
            create(table);
        }
    }
    pg_sys::Datum::null()
}

fn create(table: pg_sys::Oid) {
    let mut statement = pg_sys::CreateTrigStmt {
        type_: pg_sys::NodeTag::T_CreateTrigStmt,
        trigname: NAME.as_ptr().cast_mut(),
        row: true,
        timing: pg_sys::TRIGGER_TYPE_BEFORE as i16,
        events: (pg_sys::TRIGGER_TYPE_INSERT | pg_sys::TRIGGER_TYPE_UPDATE) as i16,
        ..Default::default()
    };
    let (none, function) = (pg_sys::InvalidOid, own_function(c"defer_checks", &[]));
    let (is_internal, fires) = (true, pg_sys::TRIGGER_FIRES_ON_REPLICA as c_char);
    // SAFETY: PostgreSQL only reads the statement.
    unsafe {
        pg_sys::CreateTriggerFiringOn(
            &mut statement,
            null(),
            table,
            none,
            none,
            none,
            function,
            none,
            null_mut(),
            is_internal,
            false,
            fires,
        );
        pg_sys::CommandCounterIncrement();
    }
}

/// pglogical takes an equal value in any unique index for a conflict, also one that a later change removes. So this
/// inserts the row itself, unless there is a real conflict.
#[pg_guard]
pub unsafe extern "C-unwind" fn defer_checks(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: the table and its rows stay valid until this returns.
    unsafe {
        let trigger =
            pgrx::called_as_trigger(call).then(|| &*(*call).context.cast::<pg_sys::TriggerData>());
        let Some(trigger) = trigger.filter(|trigger| !trigger.tg_trigtuple.is_null()) else {
            pgrx::error!("this function must be called by a row trigger");
        };
        let table = trigger.tg_relation;
        watch(table);
        if !pgrx::trigger_fired_by_insert(trigger.tg_event) {
            return trigger.tg_newtuple.into();
        }
        // In an apply worker all other inserts run with a changed role, also the one below.
        let is_pglogical = worker::applies_for_mesh() && !pg_sys::InLocalUserIdChange();
        if !is_pglogical || conflicts_immediately(table, trigger.tg_trigslot) {
            return trigger.tg_trigtuple.into();
        }
        let caller = Identity::current();
        caller.with_role(caller.role).within(Scope::Mesh).assume();
        insert(table, trigger.tg_trigtuple);
        caller.assume();
        pg_sys::Datum::null()
    }
}

/// With constraints, generated columns, indexes and replica triggers.
unsafe fn insert(table: pg_sys::Relation, row: pg_sys::HeapTuple) {
    // SAFETY: what PostgreSQL's own apply worker does, for a row of this open table.
    unsafe {
        let state = pg_sys::CreateExecutorState();
        let target = result_relation(state, table);
        let slot = pg_sys::table_slot_create(table, &raw mut (*state).es_tupleTable);
        pg_sys::ExecForceStoreHeapTuple(row, slot, false);
        pg_sys::AfterTriggerBeginQuery();
        pg_sys::ExecOpenIndices(target, false);
        pg_sys::ExecSimpleRelationInsert(target, state, slot);
        pg_sys::ExecCloseIndices(target);
        pg_sys::AfterTriggerEndQuery(state);
        pg_sys::ExecCloseResultRelations(state);
        pg_sys::ExecResetTupleTable((*state).es_tupleTable, false);
        pg_sys::FreeExecutorState(state);
    }
}

/// Has another row the same value in a unique index that isn't deferrable?
unsafe fn conflicts_immediately(table: pg_sys::Relation, row: *mut pg_sys::TupleTableSlot) -> bool {
    // SAFETY: the check of INSERT ... ON CONFLICT, for a row of this open table.
    unsafe {
        let mut indexes = null_mut();
        for_each_index(table, |index| {
            let form = &*(*index).rd_index;
            if form.indisunique && form.indimmediate && form.indisready {
                indexes = pg_sys::lappend_oid(indexes, form.indexrelid);
            }
        });
        if indexes.is_null() {
            return false;
        }
        let state = pg_sys::CreateExecutorState();
        let mut other = pg_sys::ItemPointerData::default();
        let target = result_relation(state, table);
        pg_sys::ExecOpenIndices(target, true);
        let is_free = pg_sys::ExecCheckIndexConstraints(
            target,
            row,
            state,
            &mut other,
            #[cfg(feature = "pg18")]
            &mut pg_sys::ItemPointerData::default(),
            indexes,
        );
        pg_sys::ExecCloseIndices(target);
        pg_sys::FreeExecutorState(state);
        !is_free
    }
}
