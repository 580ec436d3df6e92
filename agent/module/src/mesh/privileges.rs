//! Keeps `pg_read_all_data` and `pg_write_all_data` out of the tables and sequences of pgaa and pglogical. These tables
//! contain copies of rows that row security protects, and statements that the other nodes run. A privilege that an
//! administrator has granted explicitly still applies.

use super::own_function::call_typed;
use super::own_schema::is_own_relation;
use crate::pg;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, List, Oid};

#[cfg(feature = "pg15")]
type Entry = pg_sys::RangeTblEntry;
#[cfg(not(feature = "pg15"))]
type Entry = pg_sys::RTEPermissionInfo;

static mut NEXT: pg_sys::ExecutorCheckPerms_hook_type = None;

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::ExecutorCheckPerms_hook;
        pg_sys::ExecutorCheckPerms_hook = Some(check_hook);
    }
}

/// PostgreSQL calls it for queries and `COPY` that have passed its own check.
unsafe extern "C-unwind" fn check_hook(
    tables: *mut List,
    #[cfg(not(feature = "pg15"))] permissions: *mut List,
    raises: bool,
) -> bool {
    #[cfg(feature = "pg15")]
    let permissions = tables;
    // SAFETY: the list has entries of that type. This frame owns nothing, so an error may jump over it.
    unsafe {
        for cell in pg::list_cells(permissions) {
            let entry = &*cell.ptr_value.cast::<Entry>();
            require_grant(entry.relid, entry.checkAsUser, entry.requiredPerms as _);
        }
        NEXT.is_none_or(|next| {
            next(
                tables,
                #[cfg(not(feature = "pg15"))]
                permissions,
                raises,
            )
        })
    }
}

/// Raises an error if a role has these privileges on one of our relations only through a predefined role. An invalid `role` stands for the
/// current one.
#[pg_guard]
pub extern "C-unwind" fn require_grant(relation: Oid, role: Oid, privileges: u32) {
    let role = if role == Oid::INVALID {
        pg::current_user()
    } else {
        role
    };
    let has_all_data = || {
        [
            pg_sys::ROLE_PG_READ_ALL_DATA,
            pg_sys::ROLE_PG_WRITE_ALL_DATA,
        ]
        .iter()
        .any(|it| pg::is_member(role, (*it).into()))
    };
    if privileges != 0 && !pg::is_superuser(role) && has_all_data() && is_own_relation(relation) {
        call_typed(
            c"require_grant",
            [
                relation.into(),
                role.into(),
                privileges.cast_signed().into(),
            ],
        );
    }
}
