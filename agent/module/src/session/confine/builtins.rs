//! Runs `current_setting()` and `nextval()` as the table's owner if its definitions call them. Both check the caller's rights, and no
//! hook sees a built-in function.

use super::{is_trusted, role};
use crate::mesh::scope::{Identity, Scope};
use crate::pg::{self, Call, identities};
use pgrx::pg_sys::{self, CommandTag, Datum, NodeTag};
use pgrx::{PgSqlErrorCode, ereport, pg_guard};

// Not pgrx's wrappers, which would raise errors again without their position and context.
unsafe extern "C-unwind" {
    fn show_config_by_name(call: Call) -> Datum;
    fn show_config_by_name_missing_ok(call: Call) -> Datum;
}

/// `current_setting(name [, missing_ok])`
pub unsafe extern "C-unwind" fn current_setting(call: Call) -> Datum {
    let show = match call.arguments().len() {
        1 => show_config_by_name,
        _ => show_config_by_name_missing_ok,
    };
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    let show = || unsafe { show(call) };
    // SAFETY: the call is one of that function.
    if is_in_definition(call) && unsafe { is_superuser_only(call) } {
        owner_identity().run(show)
    } else {
        show()
    }
}

/// `nextval(sequence)`
pub unsafe extern "C-unwind" fn nextval(call: Call) -> Datum {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    let next = || unsafe { crate::locks::sequences::nextval(call) };
    // An identity column needs no rights.
    if is_in_definition(call) && !identities::is_own_call(call) {
        owner_identity().run(next)
    } else {
        next()
    }
}

/// Is replication evaluating a stored expression, such as a default? Its calls have no source location, unlike those in our own queries.
/// Only the `ALTER` statements of a join evaluate such an expression directly from its text.
fn is_in_definition(call: Call) -> bool {
    let scope = Identity::current().scope();
    if ![Scope::Mesh, Scope::Own].contains(&scope) {
        return false;
    }
    // SAFETY: each pointer is null or belongs to the running call. The node is read as its tag says.
    let (has_place, command) = unsafe {
        let function = (*call.as_ptr()).flinfo.as_ref();
        let node = function.and_then(|it| it.fn_expr.as_ref().map(|node| (node.type_, it.fn_expr)));
        (
            node.is_some_and(|(tag, node)| {
                tag == NodeTag::T_FuncExpr && (*node.cast::<pg_sys::FuncExpr>()).location >= 0
            }),
            pg_sys::ActivePortal.as_ref().map(|it| it.commandTag),
        )
    };
    let alters = matches!(
        command,
        Some(CommandTag::CMDTAG_ALTER_TABLE | CommandTag::CMDTAG_ALTER_DOMAIN)
    );
    !has_place || alters && scope == Scope::Mesh
}

/// # Safety
///
/// The first argument must be a text.
#[pg_guard]
unsafe extern "C-unwind" fn is_superuser_only(call: Call) -> bool {
    // SAFETY: the caller's promise. An unknown parameter has no flags.
    let flags = unsafe { pg_sys::GetConfigOptionFlags(pg::c_string(call.value(0)).as_ptr(), true) };
    flags.cast_unsigned() & pg_sys::GUC_SUPERUSER_ONLY != 0
}

#[pg_guard]
extern "C-unwind" fn owner_identity() -> Identity {
    let caller = Identity::current();
    if !pg::is_superuser(caller.role) || is_trusted(caller) {
        return caller;
    }
    let Some(owner) = role::for_call(caller.role, None) else {
        ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_INSUFFICIENT_PRIVILEGE,
            "replication can't call a built-in function: tables of several owners are in use"
        );
    };
    caller.with_role(owner)
}
