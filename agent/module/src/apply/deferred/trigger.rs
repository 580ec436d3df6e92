//! The trigger through which the module sees writes to a table with a deferrable constraint.

use super::watch_table;
use crate::mesh::own_function::own_function;
use crate::pg::{self, Call};
use crate::rows::internal_trigger::{self, Definition};
use pgrx::{pg_guard, pg_sys};
use std::ffi::CStr;

const NAME: &CStr = c"!pgaa_defer";

/// `pgaa.replace_defer_trigger(relation, replaced)`
#[pg_guard]
pub extern "C-unwind" fn replace_defer_trigger(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    if let Some(trigger) = call.oid(1) {
        internal_trigger::drop_trigger(trigger);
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

/// `pgaa.defer_checks()`
#[pg_guard]
pub extern "C-unwind" fn defer_checks(call: Call) -> pg_sys::Datum {
    let trigger = call.row_trigger();
    watch_table(trigger.table);
    trigger.new.unwrap_or(trigger.row).tuple().into()
}
