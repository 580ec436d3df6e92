//! The trigger through which the module sees what pglogical writes to a table with a deferrable constraint.

use super::{indexes, watch};
use crate::mesh::own_function::own_function;
use crate::mesh::scope::{Identity, Scope};
use crate::mesh::worker;
use crate::pg::{self, Call, Executor, RowTrigger};
use crate::rows::internal_trigger::{self, Definition};
use pgrx::{pg_guard, pg_sys};
use std::ffi::CStr;
use std::ptr::null_mut;

/// Triggers fire in the order of their names. One that came earlier would fire twice for an insert.
const NAME: &CStr = c"!pgaa_defer";

/// `pgaa.replace_defer_trigger(relation, replaced)`
#[pg_guard]
pub extern "C-unwind" fn replace(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    if let Some(trigger) = call.oid(1) {
        internal_trigger::remove(trigger);
    }
    if let Some(table) = call.oid(0) {
        Definition {
            name: NAME,
            events: pg_sys::TRIGGER_TYPE_INSERT | pg_sys::TRIGGER_TYPE_UPDATE,
            function: own_function(c"defer_checks", &[]),
            enabled: pg_sys::TRIGGER_FIRES_ON_REPLICA,
        }
        .create_on(table);
        pg::next_command();
    }
    pg_sys::Datum::null()
}

/// pglogical takes an equal value in any unique index for a conflict, also one that a later change removes. So this
/// inserts the row itself, unless there is a real conflict.
#[pg_guard]
pub extern "C-unwind" fn defer_checks(call: Call) -> pg_sys::Datum {
    let trigger = call.row_trigger();
    watch(trigger.table);
    if !pgrx::trigger_fired_by_insert(trigger.data.tg_event) {
        return trigger.data.tg_newtuple.into();
    }
    // In an apply worker all other inserts run with a changed role, also the one below.
    // SAFETY: reads a variable of this process.
    let is_pglogical = worker::applies_for_mesh() && !unsafe { pg_sys::InLocalUserIdChange() };
    if !is_pglogical || conflicts_immediately(&trigger) {
        return trigger.row.tuple().into();
    }
    let caller = Identity::current();
    let inserter = caller.with_role(caller.role).within(Scope::Mesh);
    inserter.run(|| Executor::new(trigger.table).insert(trigger.row));
    pg_sys::Datum::null()
}

/// Has another row the same value in a unique index that isn't deferrable?
fn conflicts_immediately(trigger: &RowTrigger) -> bool {
    let mut unique = null_mut();
    for index in indexes(trigger.table) {
        let form = index.index();
        if form.indisunique && form.indimmediate && form.indisready {
            // SAFETY: the list holds OIDs.
            unique = unsafe { pg_sys::lappend_oid(unique, form.indexrelid) };
        }
    }
    // SAFETY: the slot and the indexes are this table's.
    !unique.is_null()
        && unsafe { Executor::new(trigger.table).conflicts(trigger.data.tg_trigslot, unique) }
}
