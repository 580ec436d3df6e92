//! Adapts how pglogical reads a row in the mesh's apply workers: see `docs/design/server-module.md`.
//!
//! A row that was written before a schema change can meet a relation that pglogical doesn't expect. It has no hook there,
//! so some of its calls into libpq and PostgreSQL lead here instead.

mod domains;
pub mod late;
pub mod late_commit;
mod libpq;
pub mod protocol;
mod unreadable;

use super::order;
use crate::mesh::mark::Mark;
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::wire::MARK;
use crate::pg::Relation;
use pgrx::pg_sys::{self, Datum, Oid, RangeVar};
use pgrx::{PgSqlErrorCode, pg_guard};
use std::ffi::{c_char, c_int, c_long};
use std::ptr::null_mut;

// Not pgrx's wrappers, which have other addresses and would raise errors again without their context.
unsafe extern "C-unwind" {
    fn table_openrv(name: *const RangeVar, lock: pg_sys::LOCKMODE) -> pg_sys::Relation;
    fn build_column_default(table: &Relation, column: c_int) -> *mut pg_sys::Node;
    fn OidInputFunctionCall(function: Oid, text: *mut c_char, kind: Oid, modifier: i32) -> Datum;
    fn pg_usleep(microseconds: c_long);
    fn ExecOpenIndices(target: *mut pg_sys::ResultRelInfo, is_speculative: bool);
}

/// Call it once, before the worker's first change.
pub fn install() {
    domains::install();
    crate::apply::continuity::install();
    let calls: [(*const (), *const ()); 5] = [
        (table_openrv as _, open_table as _),
        (build_column_default as _, column_default as _),
        (OidInputFunctionCall as _, read_value as _),
        (ExecOpenIndices as _, open_indexes as _),
        (pg_usleep as _, skip_apply_delay as _),
    ];
    for (function, replacement) in calls.into_iter().chain(libpq::replacements()) {
        // SAFETY: each replacement has the signature of its function.
        if let Err(error) = unsafe { crate::pg::patch::redirect(function, replacement) } {
            pgrx::error!("pgaa's server module doesn't support this build of pglogical: {error}");
        }
    }
}

/// Returns whether the module has applied one of pglogical's messages itself.
fn take(message: &[u8]) -> bool {
    if message.starts_with(b"B") {
        crate::session::mesh_settings::reload_if_asked();
        late_commit::begin();
    } else if message.starts_with(b"C") {
        late_commit::finish();
    }
    take_mark(message) || unreadable::take(message) || late::take(message)
}

/// Returns whether the message was a mark.
fn take_mark(message: &[u8]) -> bool {
    let Some(mut values) = message.strip_prefix(MARK).map(protocol::Reader) else {
        return false;
    };
    let Some(mark) = values
        .value()
        .and_then(|text| Mark::parse(text.to_str().ok()?))
    else {
        pgrx::error!("the provider has sent a mark that this server module can't read");
    };
    order::receive_mark(mark, values.value().as_deref());
    true
}

/// pglogical sleeps only for a subscription's `apply_delay`, which the mesh never sets. But it reads that value from an unpinned
/// buffer, so it gets garbage once the page has been pruned, and stores the garbage when it alters the subscription.
extern "C-unwind" fn skip_apply_delay(_microseconds: c_long) {}

/// pglogical searches every unique index for a conflict. One that is being built or dropped concurrently is empty or stale.
unsafe extern "C-unwind" fn open_indexes(target: *mut pg_sys::ResultRelInfo, is_speculative: bool) {
    // SAFETY: passes the call on, which describes each index. This frame owns nothing, so an error may jump over it.
    unsafe {
        ExecOpenIndices(target, is_speculative);
        for place in 0..(*target).ri_NumIndices as usize {
            let index = *(*target).ri_IndexRelationInfo.add(place);
            (*index).ii_Unique &= (*index).ii_ReadyForInserts;
        }
    }
}

/// pglogical looks a name up again after each change of its relation.
unsafe extern "C-unwind" fn open_table(
    name: *const RangeVar,
    lock: pg_sys::LOCKMODE,
) -> pg_sys::Relation {
    // SAFETY: passes the call on, which opens the relation. This frame owns nothing, so an error may jump over it.
    let relation = unsafe { Relation::from_ptr(table_openrv(name, lock)) };
    if !relation.is_ordinary_table() {
        refuse(relation);
    }
    require_triggers(relation);
    relation.as_ptr()
}

/// Without its triggers a table of ours would store a message instead of applying it.
#[pg_guard]
extern "C-unwind" fn require_triggers(table: &Relation) {
    if table.schema() == crate::mesh::worker::own_schema()
        && let Some(function) = find_own_function(c"require_objects", &[pg_sys::OIDOID])
    {
        // SAFETY: the function takes an OID.
        unsafe { call_with(function, &[table.oid().into()]) };
    }
}

#[pg_guard]
extern "C-unwind" fn refuse(relation: &Relation) {
    let name = relation.quoted_name();
    pgrx::ereport!(
        ERROR,
        PgSqlErrorCode::ERRCODE_UNDEFINED_TABLE,
        format!(
            "{} is no longer an ordinary table",
            String::from_utf8_lossy(&name)
        )
    );
}

/// pglogical evaluates the default of a missing column without a row, which a generated column needs. The column stays
/// null until the row check compares the late rows.
unsafe extern "C-unwind" fn column_default(table: &Relation, column: c_int) -> *mut pg_sys::Node {
    match is_generated(table, column) {
        true => null_mut(),
        // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
        false => unsafe { build_column_default(table, column) },
    }
}

#[pg_guard]
extern "C-unwind" fn is_generated(table: &Relation, column: c_int) -> bool {
    let columns = table.columns();
    let column = columns.get(column as usize - 1);
    column.is_some_and(|column| column.attgenerated != 0)
}

unsafe extern "C-unwind" fn read_value(
    function: Oid,
    text: *mut c_char,
    kind: Oid,
    modifier: i32,
) -> Datum {
    domains::skip_unvalidated_checks();
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe { OidInputFunctionCall(function, text, kind, modifier) }
}
