//! The trigger that sends an update or delete.
//!
//! It is the last `BEFORE` trigger: the row is locked, nothing can cancel the change any more, and the message has the
//! change's own place among the inserts in the WAL. `AFTER` triggers fire too late for that.

use super::cache::key_index;
use super::message::{self, encode};
use super::table::Table;
use crate::row::Row;
use crate::{internal_trigger, worker};
use pgrx::{pg_guard, pg_sys};
use std::ffi::{CStr, CString};
use std::ptr::null_mut;

/// With these every session prints values that any other reads back exactly.
const OUTPUT: [(&CStr, &CStr); 6] = [
    (c"datestyle", c"ISO"),
    (c"intervalstyle", c"postgres"),
    (c"extra_float_digits", c"1"),
    (c"lc_monetary", c"C"),
    (c"quote_all_identifiers", c"off"),
    (c"search_path", c"pg_catalog, pg_temp"),
];

#[pg_guard]
pub unsafe extern "C-unwind" fn send_row_change(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: the kind of call is checked first. The table and its rows stay valid until this returns.
    unsafe {
        let trigger = internal_trigger::row_trigger(call);
        let table = trigger.tg_relation;
        let old = Row::new(table, trigger.tg_trigtuple);
        let new = pgrx::trigger_fired_by_update(trigger.tg_event)
            .then(|| Row::new(table, trigger.tg_newtuple));
        // Every node runs a replicated statement or a replica trigger itself.
        let sends = (*trigger.tg_trigger).tgisinternal && !worker::applies_for_mesh();
        if sends && !(new.is_some() && leaves_partition(trigger)) {
            send(&Table::new(table), old, new);
        }
        new.unwrap_or(old).tuple().into()
    }
}

fn send(table: &Table, old: Row, new: Option<Row>) {
    let frees_key =
        key_index(table.oid()).is_some() && new.is_none_or(|new| old.differs_in_key(new));
    // SAFETY: an error ends the level of settings with the transaction. The message has the types of its columns.
    unsafe {
        let level = pg_sys::NewGUCNestLevel();
        for (name, value) in OUTPUT {
            pg_sys::set_config_option(
                name.as_ptr(),
                value.as_ptr(),
                pg_sys::GucContext::PGC_USERSET,
                pg_sys::GucSource::PGC_S_SESSION,
                pg_sys::GucAction::GUC_ACTION_SAVE,
                true,
                0,
                false,
            );
        }
        let name = message::text(&CString::new(old.table_name()).unwrap_or_default());
        let [old, new] = [Some(old), new].map(|row| Some(encode(&table.print(row?))));
        pg_sys::AtEOXact_GUC(true, level);
        message::emit([Some(frees_key.into()), Some(name), old, new]);
    }
}

/// Will PostgreSQL turn this update into a delete and an insert? Both are then sent as such.
fn leaves_partition(update: &pg_sys::TriggerData) -> bool {
    // SAFETY: an update has a new row. The compiled constraint ends with the executor's state.
    unsafe {
        if !(*(*update.tg_relation).rd_rel).relispartition {
            return false;
        }
        let mut target = pg_sys::ResultRelInfo::default();
        pg_sys::InitResultRelInfo(&mut target, update.tg_relation, 0, null_mut(), 0);
        let state = pg_sys::CreateExecutorState();
        let fits = pg_sys::ExecPartitionCheck(&mut target, update.tg_newslot, state, false);
        pg_sys::FreeExecutorState(state);
        !fits
    }
}
