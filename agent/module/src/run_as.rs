//! `pgaa.run_as`: runs a statement as a role. Its contract is in `functions/security/run_as.sql`.

use crate::confine::scope::{Identity, Scope};
use crate::confine::{settings, statements};
use crate::own_function::own_function;
use pgrx::{pg_guard, pg_sys};
use std::ffi::CStr;
use std::ptr::copy_nonoverlapping;

/// Those of `pgaa.execute_text`, which follow the role.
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

pub unsafe extern "C-unwind" fn run_as(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: PL/pgSQL stores all rows in the shared result before it returns. This frame owns nothing, so an error
    // may jump over it; the rollback restores the role.
    unsafe {
        let frame = enter(call);
        if let Some(execute_text) = (*(*frame.inner).flinfo).fn_addr {
            execute_text(frame.inner);
        }
        leave(frame);
        (*call).isnull = true;
        pg_sys::Datum::null()
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn enter(call: pg_sys::FunctionCallInfo) -> Frame {
    // SAFETY: the arguments are those of the function's definition.
    unsafe {
        let role_name = pgrx::pg_getarg_datum(call, 0).filter(|_| pg_sys::superuser());
        let Some(role_name) = role_name else {
            pgrx::error!("pgaa.run_as must be called by a superuser, with a role");
        };
        let name = pg_sys::text_to_cstring(role_name.cast_mut_ptr());
        let role = pg_sys::get_role_oid(name, false);
        let frame = Frame {
            caller: Identity::current(),
            role_name,
            lasting_statements: statements::lasting(),
            inner: inner_call(call),
        };
        set_local(c"pgaa.runs_as", CStr::from_ptr(name));
        let is_given = |argument| !pgrx::pg_arg_is_null(call, argument);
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
}

/// The call of `pgaa.execute_text` that returns its rows as those of `outer`.
unsafe fn inner_call(outer: pg_sys::FunctionCallInfo) -> pg_sys::FunctionCallInfo {
    let count = ARGUMENTS.len();
    let size =
        size_of::<pg_sys::FunctionCallInfoBaseData>() + count * size_of::<pg_sys::NullableDatum>();
    // SAFETY: `outer` has one argument more than the new call has room for.
    unsafe {
        let inner: pg_sys::FunctionCallInfo = pg_sys::palloc0(size).cast();
        (*inner).flinfo = pg_sys::palloc0(size_of::<pg_sys::FmgrInfo>()).cast();
        pg_sys::fmgr_info(own_function(c"execute_text", &ARGUMENTS), (*inner).flinfo);
        (*inner).resultinfo = (*outer).resultinfo;
        (*inner).fncollation = pg_sys::DEFAULT_COLLATION_OID;
        (*inner).nargs = count as i16;
        copy_nonoverlapping(
            (*outer).args.as_ptr().add(1),
            (*inner).args.as_mut_ptr(),
            count,
        );
        inner
    }
}

#[pg_guard]
extern "C-unwind" fn leave(frame: Frame) {
    frame.caller.assume();
    crate::statement::clock::restore();
    // SAFETY: does what RESET ALL does.
    unsafe { pg_sys::ResetAllOptions() };
    set_local(c"search_path", c"pg_catalog, pg_temp");
    if statements::lasting() != frame.lasting_statements {
        let check = own_function(c"refuse_leftovers", &[pg_sys::TEXTOID]);
        // SAFETY: the function takes a text.
        unsafe {
            pg_sys::OidFunctionCall1Coll(check, pg_sys::DEFAULT_COLLATION_OID, frame.role_name)
        };
    }
}

fn set_local(name: &CStr, value: &CStr) {
    settings::set(name, value, pg_sys::GucAction::GUC_ACTION_LOCAL);
}
