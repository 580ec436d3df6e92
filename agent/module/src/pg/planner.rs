//! The hook before the planner.

use super::{identities, sequence};
use pgrx::pg_sys::{self, Datum, Oid, ParamListInfo, PlannedStmt, Query};
use std::ffi::{CStr, c_char, c_int};

static mut NEXT: pg_sys::planner_hook_type = None;
static mut AMEND: Option<extern "C-unwind" fn(&Unplanned)> = None;

/// A query that is about to be planned.
pub struct Unplanned<'a> {
    query: &'a Query,
    pub text: Option<&'a CStr>,
}

impl Unplanned<'_> {
    /// The relation that the query reads. `None` unless there is exactly one.
    pub fn only_relation(&self) -> Option<Oid> {
        // SAFETY: the list has range table entries.
        unsafe {
            let [entry] = super::list_cells(self.query.rtable) else {
                return None;
            };
            Some((*entry.ptr_value.cast::<pg_sys::RangeTblEntry>()).relid)
        }
    }

    /// Makes the query return these pass-by-value constants, if their types match those of its columns.
    pub fn replace_columns(&self, constants: &[(Oid, Datum)]) {
        // SAFETY: the list has target entries, and each keeps its type.
        unsafe {
            let cells = super::list_cells(self.query.targetList).iter();
            let targets = cells.map(|it| it.ptr_value.cast::<pg_sys::TargetEntry>());
            let types = targets
                .clone()
                .map(|it| pg_sys::exprType((*it).expr.cast()));
            if types.eq(constants.iter().map(|it| it.0)) {
                for (target, &(type_oid, value)) in targets.zip(constants) {
                    (*target).expr = sequence::constant(type_oid, value);
                }
            }
        }
    }
}

// Not pgrx's wrapper, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn standard_planner(
        query: *mut Query,
        text: *const c_char,
        options: c_int,
        parameters: ParamListInfo,
    ) -> *mut PlannedStmt;
}

/// Installs the hook, which passes each query to `amend`, and then makes its identity columns call `nextval()`.
pub fn install(amend: extern "C-unwind" fn(&Unplanned)) {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        AMEND = Some(amend);
        NEXT = pg_sys::planner_hook;
        pg_sys::planner_hook = Some(planner_hook);
    }
}

unsafe extern "C-unwind" fn planner_hook(
    query: *mut Query,
    text: *const c_char,
    options: c_int,
    parameters: ParamListInfo,
) -> *mut PlannedStmt {
    // SAFETY: passes the call on, with the query or a copy. This frame owns nothing, so an error may jump over it.
    unsafe {
        if let Some(amend) = AMEND {
            amend(&Unplanned {
                query: &*query,
                text: super::optional_str(text),
            });
        }
        NEXT.unwrap_or(standard_planner)(
            identities::replace_in_query(query),
            text,
            options,
            parameters,
        )
    }
}
