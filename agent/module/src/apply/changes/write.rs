//! Writes one row as PostgreSQL's own logical replication does: with constraints, generated columns, indexes and
//! replica triggers.

use crate::mesh::scope::Identity;
use crate::pg::{self, Executor, OpenRelation, Row};
use crate::rows::internal_trigger;
use crate::rows::table::Table;
use pgrx::pg_sys;

/// Inserts, updates or deletes. `old` must be locked. Returns the row that was stored.
pub fn write<'a>(table: &Table<'a>, old: Option<Row>, new: Option<Row>) -> Option<Row<'a>> {
    execute(Executor::new(table.relation), old, new)
}

/// An update that no `CHECK` constraint refuses.
pub fn write_unchecked<'a>(table: &Table<'a>, old: Row, new: Row) -> Option<Row<'a>> {
    let mut executor = Executor::new(table.relation);
    executor.skip_checks();
    execute(executor, Some(old), Some(new))
}

fn execute<'a>(mut executor: Executor<'a>, old: Option<Row>, new: Option<Row>) -> Option<Row<'a>> {
    if let Some(triggers) = executor.triggers() {
        internal_trigger::hide(
            triggers,
            &[internal_trigger::KEEP_NEWER, internal_trigger::SEND],
        );
    }
    let stored = executor.write(old, new);
    pg::next_command();
    stored
}

/// Opens a table and works on it as its owner, who can't become another role or leave a setting behind.
pub fn as_owner<T>(oid: pg_sys::Oid, work: impl FnOnce(&Table) -> T) -> T {
    let relation = OpenRelation::table(oid, pg_sys::RowExclusiveLock).keep_lock();
    if !relation.is_ordinary_table() || !relation.is_heap() {
        pgrx::ereport!(
            ERROR,
            pgrx::PgSqlErrorCode::ERRCODE_WRONG_OBJECT_TYPE,
            "a replicated change needs an ordinary table"
        );
    }
    let owner = Identity::current()
        .with_role(relation.class().relowner)
        .restricted();
    // SAFETY: the callers read and form their rows through this table.
    let table = || unsafe { Table::new(&relation) };
    owner.run(|| pg::with_settings_level(false, || work(&table())))
}
