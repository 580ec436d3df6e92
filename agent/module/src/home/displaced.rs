//! Refuses reads while this node has only a part of a late commit: see `docs/design/late-commits.md`.

use super::session::is_away;
use crate::worker;
use pgrx::{PgSqlErrorCode, ereport, pg_guard, pg_sys};
use std::ptr::null_mut;

/// Call it before a statement reads. Those that use only catalogs go on.
#[pg_guard]
pub unsafe extern "C-unwind" fn check_query(query: *const pg_sys::QueryDesc) {
    // SAFETY: the query has a plan, whose list holds OIDs, and a snapshot.
    unsafe {
        let Some(relations) = (*(*query).plannedstmt)
            .relationOids
            .as_ref()
            .filter(|_| is_away())
        else {
            return;
        };
        let relations = std::slice::from_raw_parts(relations.elements, relations.length as usize);
        if relations
            .iter()
            .any(|it| it.oid_value.to_u32() >= pg_sys::FirstNormalObjectId)
        {
            check((*query).snapshot);
        }
    }
}

/// # Safety
///
/// The snapshot must be active or registered.
pub(super) unsafe fn check(snapshot: pg_sys::Snapshot) {
    let lock = pg_sys::AccessShareLock as pg_sys::LOCKMODE;
    // SAFETY: a scan of a locked, ordinary table.
    let is_displaced = unsafe {
        let oid = pg_sys::get_relname_relid(c"displaced_commit".as_ptr(), worker::own_schema());
        if snapshot.is_null()
            || pg_sys::get_rel_relkind(oid).to_ne_bytes() != [pg_sys::RELKIND_RELATION]
        {
            return;
        }
        let table = pg_sys::table_open(oid, lock);
        let scan =
            pg_sys::systable_beginscan(table, pg_sys::InvalidOid, false, snapshot, 0, null_mut());
        let has_row = !pg_sys::systable_getnext(scan).is_null();
        pg_sys::systable_endscan(scan);
        pg_sys::table_close(table, lock);
        has_row
    };
    if is_displaced {
        ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_T_R_SERIALIZATION_FAILURE,
            "could not read while a commit of a former home is being withdrawn",
            "Repeat the transaction in a moment, or on the home."
        );
    }
}
