//! The trigger that sends an update or delete.
//!
//! It is the last `BEFORE` trigger: the row is locked, nothing can cancel the change any more, and the message has the
//! change's own place among the inserts in the WAL. `AFTER` triggers fire too late for that.

use super::cache::key_index;
use super::message::{self, encode};
use super::table::Table;
use super::write::fits_partition;
use crate::row::Row;
use crate::rule::Action;
use crate::{internal_trigger, worker};
use pgrx::{pg_guard, pg_sys};
use std::ffi::{CStr, CString};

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
        // Every node runs a replicated statement or a replica trigger itself. But pglogical turns an insert that meets a row into an
        // update, and a relay must pass that on.
        let sends = (*trigger.tg_trigger).tgisinternal
            && (!worker::applies_for_mesh() || worker::action() == Some(Action::Insert));
        let table = Table::new(table);
        // PostgreSQL turns an update that leaves the partition into a delete and an insert, which are sent as such.
        if sends && new.is_none_or(|new| fits_partition(&table, new)) {
            send(&table, old, new);
        }
        new.unwrap_or(old).tuple().into()
    }
}

pub fn send(table: &Table, old: Row, new: Option<Row>) {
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
