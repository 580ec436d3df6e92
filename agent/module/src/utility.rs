//! The hook around all utility statements.

use crate::{confine, home, large_objects, notify, statement};
use pgrx::pg_sys;
use pgrx::pg_sys::NodeTag::{
    T_AlterOwnerStmt, T_CommentStmt, T_GrantStmt, T_NotifyStmt, T_ReassignOwnedStmt,
};
use std::ffi::c_char;

static mut NEXT: pg_sys::ProcessUtility_hook_type = None;

// Not pgrx's wrapper, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn standard_ProcessUtility(
        statement: *mut pg_sys::PlannedStmt,
        text: *const c_char,
        read_only: bool,
        context: pg_sys::ProcessUtilityContext::Type,
        parameters: pg_sys::ParamListInfo,
        environment: *mut pg_sys::QueryEnvironment,
        destination: *mut pg_sys::DestReceiver,
        completion: *mut pg_sys::QueryCompletion,
    );
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::ProcessUtility_hook;
        pg_sys::ProcessUtility_hook = Some(run);
    }
}

unsafe extern "C-unwind" fn run(
    planned: *mut pg_sys::PlannedStmt,
    text: *const c_char,
    read_only: bool,
    context: pg_sys::ProcessUtilityContext::Type,
    parameters: pg_sys::ParamListInfo,
    environment: *mut pg_sys::QueryEnvironment,
    destination: *mut pg_sys::DestReceiver,
    completion: *mut pg_sys::QueryCompletion,
) {
    // SAFETY: passes the call on, with the statement or a copy of it. This frame owns nothing, so an error may jump
    // over it; the rollback then removes the statement from the stack.
    unsafe {
        home::fence_utility((*planned).utilityStmt);
        crate::copies::note_statement((*planned).utilityStmt);
        confine::statements::check((*planned).utilityStmt);
        let entered = statement::stack::enter(planned, text, context);
        let tag = (*(*planned).utilityStmt).type_;
        home::explaining(|| {
            NEXT.unwrap_or(standard_ProcessUtility)(
                entered.planned,
                text,
                read_only,
                context,
                parameters,
                environment,
                destination,
                completion,
            )
        });
        statement::stack::leave(entered);
        match tag {
            T_NotifyStmt => notify::note_statement((*planned).utilityStmt.cast()),
            T_AlterOwnerStmt | T_CommentStmt | T_GrantStmt | T_ReassignOwnedStmt => {
                large_objects::note_statement((*planned).utilityStmt);
            }
            _ => {}
        }
    }
}
