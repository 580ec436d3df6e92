//! `pgaa.run_as`: runs a statement as a role. Its contract is in `functions/security/run_as.sql`.

use super::confine::statements;
use crate::mesh::own_function::own_function;
use crate::mesh::scope::{Identity, Scope};
use crate::pg::{self, Call};
use pgrx::{pg_guard, pg_sys};
use std::ffi::CStr;
use std::ptr::copy_nonoverlapping;

/// The arguments of `pgaa.execute_text`, which follow the role.
const ARGUMENTS: [pg_sys::Oid; 5] = [
    pg_sys::TEXTOID,
    pg_sys::TEXTOID,
    pg_sys::TEXTARRAYOID,
    pg_sys::TEXTARRAYOID,
    pg_sys::TEXTARRAYOID,
];

#[derive(Clone, Copy)]
#[repr(C)]
struct Frame {
    caller: Identity,
    role_name: pg_sys::Datum,
    lasting_statements: u64,
    inner: pg_sys::FunctionCallInfo,
}

/// # Safety
///
/// The arguments must have the types of the SQL declaration.
pub unsafe extern "C-unwind" fn run_as(call: Call) -> pg_sys::Datum {
    // SAFETY: PL/pgSQL stores all rows in the shared result before it returns. This frame owns nothing, so an error
    // may jump over it; the rollback restores the role.
    unsafe {
        let frame = enter_role(call);
        if let Some(execute_text) = (*(*frame.inner).flinfo).fn_addr {
            execute_text(frame.inner);
        }
        leave_role(frame);
    }
    call.result(None)
}

/// # Safety
///
/// The call must be one of `pgaa.run_as`.
#[pg_guard]
unsafe extern "C-unwind" fn enter_role(call: Call) -> Frame {
    let role_name = call.get(0).filter(|_| pg::runs_as_superuser());
    let Some(role_name) = role_name else {
        pgrx::error!("pgaa.run_as must be called by a superuser, with a role");
    };
    // SAFETY: the argument is a text.
    let name = unsafe { pg::c_string(role_name) };
    // SAFETY: a catalog lookup, which only reads the name.
    let role = unsafe { pg_sys::get_role_oid(name.as_ptr(), false) };
    let frame = Frame {
        caller: Identity::current(),
        role_name,
        lasting_statements: statements::lasting_count(),
        inner: inner_call(call),
    };
    set_local(c"pgaa.runs_as", name);
    let is_given = |argument| call.get(argument).is_some();
    let (has_path, has_values) = (is_given(1), (3..6).any(is_given));
    let callee = frame.caller.with_role(role);
    let callee = match (has_path, has_values) {
        (true, _) => callee.within(Scope::Application),
        (false, true) => callee.within(Scope::Own).with_all_rows(),
        (false, false) => callee.within(Scope::Own),
    };
    callee.assume();
    frame
}

/// The call of `pgaa.execute_text` that returns its rows as those of `outer`.
fn inner_call(outer: Call) -> pg_sys::FunctionCallInfo {
    let arguments = &outer.arguments()[1..=ARGUMENTS.len()];
    let inner = pg::new_call(own_function(c"execute_text", &ARGUMENTS), arguments.len());
    // SAFETY: the new call has room for the arguments.
    unsafe {
        (*inner).resultinfo = (*outer.as_ptr()).resultinfo;
        (*inner).fncollation = pg_sys::DEFAULT_COLLATION_OID;
        copy_nonoverlapping(
            arguments.as_ptr(),
            (*inner).args.as_mut_ptr(),
            arguments.len(),
        );
    }
    inner
}

#[pg_guard]
extern "C-unwind" fn leave_role(frame: Frame) {
    frame.caller.assume();
    crate::session::statement::clock::restore_times();
    // SAFETY: does what RESET ALL does.
    unsafe { pg_sys::ResetAllOptions() };
    set_local(c"search_path", c"pg_catalog, pg_temp");
    if statements::lasting_count() != frame.lasting_statements {
        let check = own_function(c"refuse_leftovers", &[pg_sys::TEXTOID]);
        // SAFETY: the function takes a text.
        unsafe {
            pg_sys::OidFunctionCall1Coll(check, pg_sys::DEFAULT_COLLATION_OID, frame.role_name)
        };
    }
}

fn set_local(name: &CStr, value: &CStr) {
    pg::set_parameter(name, value, pg_sys::GucAction::GUC_ACTION_LOCAL);
}
