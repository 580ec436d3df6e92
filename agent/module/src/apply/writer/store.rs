//! Writes one row as PostgreSQL's own logical replication does: with constraints, indexes and replica triggers.
//! The row brings its generated values: see `rows/generated.rs`.

use crate::mesh::scope::Identity;
use crate::pg::generated::ColumnSet;
use crate::pg::{self, Executor, OpenRelation, Row};
use crate::rows::table::Table;
use crate::rows::{executors, internal_trigger};
use pgrx::pg_sys;
use std::ffi::CStr;

/// Inserts, updates or deletes. `old` must be locked. Returns the row that was stored.
pub fn write_row<'a>(table: &Table<'a>, old: Option<Row>, new: Option<Row>) -> Option<Row<'a>> {
    executors::with_executor(table.relation, |executor| {
        execute_write(table, executor, old, new)
    })
}

/// An update that no `CHECK` constraint refuses.
pub fn write_unchecked<'a>(table: &Table<'a>, old: Row, new: Row) -> Option<Row<'a>> {
    let mut executor = Executor::new(table.relation);
    executor.skip_checks();
    execute_write(table, &mut executor, Some(old), Some(new))
}

fn execute_write<'a>(
    table: &Table<'a>,
    executor: &mut Executor<'a>,
    old: Option<Row>,
    new: Option<Row>,
) -> Option<Row<'a>> {
    if let Some(triggers) = executor.triggers() {
        internal_trigger::hide_triggers(
            triggers,
            &[internal_trigger::KEEP_NEWER, internal_trigger::SEND],
        );
    }
    let new = old.zip(new).map_or(new, |(old, new)| {
        // The other columns keep their stored form, so a large value isn't written again.
        let (mut values, wanted, mut changed) = (old.datums(), new.datums(), Vec::new());
        for column in table.columns() {
            let index = column.number as usize - 1;
            if !column.is_same(values[index], wanted[index]) {
                values[index] = wanted[index];
                changed.push(column.number);
            }
        }
        executor.set_updated(ColumnSet::of(changed.into_iter()));
        Some(table.form_from(&values))
    });
    // A replica trigger may have changed an input.
    let stored = executor.write(old, new, &|row, number| {
        table.generated_value(table.columns().find(|it| it.number == number)?, row, new)
    });
    pg::next_command();
    stored
}

/// Opens a table that can take replicated rows, and keeps it locked. `name` is only for errors.
pub fn open_target(oid: pg_sys::Oid, name: &CStr) -> OpenRelation {
    let relation =
        OpenRelation::if_exists(oid, pg_sys::RowExclusiveLock).map(OpenRelation::keep_lock);
    relation
        .filter(|relation| relation.is_ordinary_table() && relation.is_heap())
        .unwrap_or_else(|| {
            pgrx::ereport!(
                ERROR,
                pgrx::PgSqlErrorCode::ERRCODE_UNDEFINED_TABLE,
                format!("{} is not an ordinary table here", name.to_string_lossy())
            );
        })
}

/// Opens a table and works on it as its owner, who can't become another role or leave a setting behind.
pub fn as_owner<T>(oid: pg_sys::Oid, work: impl for<'a> FnOnce(&'a Table<'a>) -> T) -> T {
    let relation = open_target(oid, c"the target of a replicated change");
    let owner = Identity::current()
        .with_role(relation.class().relowner)
        .restricted();
    // SAFETY: the callers read and form their rows through this table.
    let table = || unsafe { Table::new(&relation) };
    owner.run(|| pg::with_settings_level(false, || work(&table())))
}
