//! The hook before the planner.

use crate::locks::sequences::dumps;
use crate::pg::identities;
use pgrx::pg_sys::{self, ParamListInfo, PlannedStmt, Query};
use std::ffi::{c_char, c_int};

static mut NEXT: pg_sys::planner_hook_type = None;

// Not pgrx's wrapper, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn standard_planner(
        query: *mut Query,
        text: *const c_char,
        options: c_int,
        parameters: ParamListInfo,
    ) -> *mut PlannedStmt;
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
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
        dumps::amend_query(query, text);
        NEXT.unwrap_or(standard_planner)(
            identities::replace_in_query(query),
            text,
            options,
            parameters,
        )
    }
}
