//! Leaves our tables out of a publication unless it names them.

use super::is_own_relation;
use crate::pg::{self, Call};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, Oid};

unsafe extern "C-unwind" {
    fn pg_get_publication_tables(call: Call) -> Datum;
}

/// Does a publication list this table itself, or its schema?
pub(super) fn lists_table(publication: Oid, table: Oid) -> bool {
    // SAFETY: catalog lookups, whose results are lists of OIDs.
    unsafe {
        let of_schema = pg::list_oids(pg_sys::GetSchemaPublications(pg_sys::get_rel_namespace(
            table,
        )));
        pg::list_oids(pg_sys::GetRelationPublications(table))
            .chain(of_schema)
            .any(|it| it == publication)
    }
}

/// `pg_get_publication_tables()`, on which the view `pg_publication_tables` and `CREATE SUBSCRIPTION` rest.
///
/// # Safety
///
/// The arguments must be those of that function.
pub unsafe extern "C-unwind" fn list_tables(call: Call) -> Datum {
    // SAFETY: each call returns the next row, or null at the end. This frame owns nothing, so an error may jump over it.
    unsafe {
        loop {
            let row = pg_get_publication_tables(call);
            if (*call.as_ptr()).isnull || !is_hidden(call, row) {
                return row;
            }
        }
    }
}

/// # Safety
///
/// The row must be a result of the call.
#[pg_guard]
unsafe extern "C-unwind" fn is_hidden(call: Call, row: Datum) -> bool {
    // SAFETY: the row begins with the table's OID, which the publication's precedes since PostgreSQL 16.
    let (publication, table) = unsafe {
        let column = |number| {
            Oid::from(
                pg_sys::GetAttributeByNum(row.cast_mut_ptr(), number, &mut false).value() as u32,
            )
        };
        if cfg!(feature = "pg15") {
            (
                pg_sys::get_publication_oid(pg::c_string(call.value(0)).as_ptr(), true),
                column(1),
            )
        } else {
            (column(1), column(2))
        }
    };
    is_own_relation(table) && !lists_table(publication, table)
}
