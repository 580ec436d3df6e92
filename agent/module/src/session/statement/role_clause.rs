//! Lets another node's statement define a function with `SET role`.
//!
//! PostgreSQL refuses even to validate that parameter while a worker has assumed the author's role. That refusal is lifted until the
//! validation, which precedes all that could run code of users: `CREATE FUNCTION` reads its options before its parameters, and
//! `ALTER FUNCTION` evaluates nothing.

use crate::pg::tree::{Node, Tree};
use crate::pg::{copy_bytes, parameters};
use pgrx::pg_sys::{self, GucSource, GucStringCheckHook, VariableSetKind, config_string};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};

const REFUSED: c_int = pg_sys::GUC_NOT_WHILE_SEC_REST as c_int;

thread_local! {
    /// The parameter, and its own check.
    static LIFTED: Cell<Option<(*mut config_string, GucStringCheckHook)>> = const { Cell::new(None) };
}

/// Takes the options of the statement. `RESET` is not validated, so it counts only with `is_alter`.
pub fn permit_role_setting(options: Tree, is_alter: bool) {
    restore_hooks();
    for (_, option) in options.options() {
        if let Node::Set(set) = option.arg().node()
            && (is_alter || set.kind == VariableSetKind::VAR_SET_VALUE)
            && let Some(parameter) = refused_parameter(set.name().unwrap_or_default())
        {
            // SAFETY: only `role` and `session_authorization` have the flag, and both are strings.
            let check = unsafe {
                (*parameter).gen_.flags &= !REFUSED;
                (*parameter).check_hook.replace(validate_hook)
            };
            return LIFTED.set(Some((parameter, check)));
        }
    }
}

fn refused_parameter(name: &CStr) -> Option<*mut config_string> {
    // SAFETY: each parameter has a name, and no library is loaded meanwhile.
    let found = parameters::all().into_iter().find(|it| unsafe {
        (**it).flags & REFUSED != 0 && copy_bytes((**it).name).eq_ignore_ascii_case(name.to_bytes())
    });
    found.map(|parameter| parameter.cast())
}

/// Call it when the statement ends, also by an error.
pub fn restore_hooks() {
    if let Some((parameter, check)) = LIFTED.take() {
        // SAFETY: a built-in parameter lives as long as the process.
        unsafe {
            (*parameter).gen_.flags |= REFUSED;
            (*parameter).check_hook = check;
        }
    }
}

/// The author has validated the value, and a test changes nothing.
extern "C-unwind" fn validate_hook(
    _value: *mut *mut c_char,
    _extra: *mut *mut c_void,
    source: GucSource::Type,
) -> bool {
    restore_hooks();
    source == GucSource::PGC_S_TEST
}
