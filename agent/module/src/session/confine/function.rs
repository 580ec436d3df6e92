//! The catalog entry of a function that is being called.

use super::settings;
use crate::mesh::worker;
use crate::pg::{self, Procedure};
use pgrx::pg_sys;
use std::ffi::CStr;

/// Is it `INTERNALlanguageId` or `ClanguageId`?
pub fn is_compiled(language: pg_sys::Oid) -> bool {
    [12, 13].contains(&language.to_u32())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Ours.
    Own,
    /// A superuser's that has its own `search_path`, or is a trigger function. It may run as superuser.
    Vouched,
    /// Any other.
    User,
}

pub struct Function {
    oid: pg_sys::Oid,
    pub kind: Kind,
    pub owner: pg_sys::Oid,
    pub schema: pg_sys::Oid,
    pub is_security_definer: bool,
    pub sets_path: bool,
    pub sets_role: bool,
}

impl Function {
    /// `None` for built-in and compiled functions, which are judged when a definition uses them, and for procedures,
    /// which no expression can call.
    pub fn find(oid: pg_sys::Oid) -> Option<Function> {
        if oid.to_u32() < pg_sys::FirstNormalObjectId {
            return None;
        }
        let row = Procedure::find(oid)?;
        let is_own =
            [worker::own_schema(), pg_sys::PG_CATALOG_NAMESPACE.into()].contains(&row.pronamespace);
        let column = pg_sys::Anum_pg_proc_proconfig as i16;
        // SAFETY: the column is a text[], which is copied.
        let clauses = unsafe { settings::List::new(row.entry().datum(column)) };
        let is_skipped = is_compiled(row.prolang) || row.prokind as u8 == pg_sys::PROKIND_PROCEDURE;
        (!is_skipped).then(|| Function::new(&row, &clauses, is_own))
    }

    fn new(row: &pg_sys::FormData_pg_proc, clauses: &settings::List, is_own: bool) -> Function {
        let sets = |name| clauses.get(name).is_some();
        let is_trigger = [pg_sys::TRIGGEROID, pg_sys::EVENT_TRIGGEROID].contains(&row.prorettype);
        Function {
            oid: row.oid,
            kind: match pg::is_superuser(row.proowner) {
                true if is_own => Kind::Own,
                true if is_trigger || sets("search_path") => Kind::Vouched,
                _ => Kind::User,
            },
            owner: row.proowner,
            schema: row.pronamespace,
            is_security_definer: row.prosecdef,
            sets_path: sets("search_path"),
            sets_role: sets("role") || sets("session_authorization"),
        }
    }

    /// May this role execute it? The invalid OID stands for `PUBLIC`.
    pub fn is_granted_to(&self, role: pg_sys::Oid) -> bool {
        let right = pg_sys::ACL_EXECUTE as pg_sys::AclMode;
        // SAFETY: a catalog lookup.
        #[cfg(feature = "pg15")]
        let result = unsafe { pg_sys::pg_proc_aclcheck(self.oid, role, right) };
        // SAFETY: a catalog lookup.
        #[cfg(not(feature = "pg15"))]
        let result =
            unsafe { pg_sys::object_aclcheck(pg_sys::ProcedureRelationId, self.oid, role, right) };
        result == pg_sys::AclResult::ACLCHECK_OK
    }

    pub fn name(&self) -> String {
        // SAFETY: the result is a string, also for an unknown function.
        let name = unsafe { CStr::from_ptr(pg_sys::format_procedure_qualified(self.oid)) };
        name.to_string_lossy().into_owned()
    }
}
