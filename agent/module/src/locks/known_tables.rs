//! A cache in shared memory of the tables whose locks hold across nodes, and of their keys. Computing both in SQL would
//! cost each new session milliseconds.

use super::shared::shared;
use crate::mesh::catalog_changes;
use crate::mesh::own_function::find_own_function;
use crate::mesh::streams::Inline;
use crate::pg::{self, Relation};
use crate::rows::shape;
use pgrx::pg_sys;
use std::cell::Cell;

/// An entry of all zeros is unused.
#[derive(Clone, Copy)]
pub struct KnownTable {
    /// The database, the table, and the count of catalog changes before it was read.
    subject: (u32, u32, i64),
    has_locks: bool,
    key: Inline<i16, { pg_sys::INDEX_MAX_KEYS as usize }>,
}

thread_local! {
    /// Has the current transaction changed the schema, so that it sees a catalog that other sessions don't?
    static CHANGES_SCHEMA: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    pg::on_transaction(|event| {
        if [
            pg_sys::XactEvent::XACT_EVENT_COMMIT,
            pg_sys::XactEvent::XACT_EVENT_ABORT,
        ]
        .contains(&event)
        {
            CHANGES_SCHEMA.set(false);
        }
    });
}

/// Call it before each schema change.
pub fn note_schema_change() {
    CHANGES_SCHEMA.set(true);
}

/// The numbers of a table's key columns. `None` if its locks stay on this node.
///
/// The count of catalog changes rises before other sessions get a commit's invalidations. But `COMMIT PREPARED` isn't counted, so the cache
/// is bypassed if prepared transactions are enabled.
pub fn key_if_locked(table: &Relation) -> Option<Vec<i16>> {
    let subject = (
        pg::database_oid().to_u32(),
        table.oid().to_u32(),
        catalog_changes::count(),
    );
    let entry = (!CHANGES_SCHEMA.get() && !pg::may_have_prepared())
        .then(|| shared().known_tables.at(subject.1.into()));
    if let Some(known) = entry
        .map(|it| it.with(|known| *known))
        .filter(|it| it.subject == subject)
    {
        return known.has_locks.then(|| known.key.get().to_vec());
    }
    let function = find_own_function(c"has_row_locks", &[pg_sys::OIDOID])?;
    let key = pg::with_latest_snapshot(|| {
        pg::call_predicate(function, table.oid()).then(|| shape::key_numbers(table))
    });
    let known = KnownTable {
        subject,
        has_locks: key.is_some(),
        key: Inline::new(key.as_deref().unwrap_or_default()),
    };
    entry.inspect(|it| it.with(|entry| *entry = known));
    key
}
