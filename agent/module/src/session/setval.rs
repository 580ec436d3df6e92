//! Passes the value of an application's `setval()` on to all nodes.

use crate::mesh::own_function::find_own_function;
use crate::mesh::scope::{Identity, Scope};
use crate::pg::{self, Call};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, Oid};

// Not pgrx's wrappers, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn setval_oid(call: Call) -> Datum;
    fn setval3_oid(call: Call) -> Datum;
}

/// `setval(sequence, value [, is_called])`
pub unsafe extern "C-unwind" fn setval(call: Call) -> Datum {
    // SAFETY: the function is strict. This frame owns nothing, so an error may jump over it.
    unsafe {
        match (is_for_another_node(call), call.arguments()) {
            (true, given) => given[1].value,
            (false, [_, _]) => setval_oid(call),
            (false, _) => setval3_oid(call),
        }
    }
}

/// Passes the value on if the role may set it. Otherwise `setval()` raises its own error.
#[pg_guard]
extern "C-unwind" fn is_for_another_node(call: Call) -> bool {
    if matches!(Identity::current().scope(), Scope::Mesh | Scope::Own) {
        return false;
    }
    crate::session::home::fence_writes();
    let types = [pg_sys::REGCLASSOID, pg_sys::INT8OID, pg_sys::BOOLOID];
    let Some(share) = find_own_function(c"share_value", &types) else {
        return false;
    };
    let (sequence, value) = (call.value(0), call.value(1));
    let is_called = call.arguments().get(2).map_or(true.into(), |it| it.value);
    let oid = Oid::from(sequence.value() as u32);
    let right = pg_sys::ACL_UPDATE as pg_sys::AclMode;
    crate::mesh::privileges::require_grant(oid, Oid::INVALID, pg_sys::ACL_UPDATE);
    // SAFETY: a catalog lookup.
    let check = || unsafe { pg_sys::pg_class_aclcheck(oid, pg_sys::GetUserId(), right) };
    // SAFETY: the function's arguments are passed by value, and none is null.
    let share = || unsafe {
        pg_sys::OidFunctionCall3Coll(share, pg_sys::InvalidOid, sequence, value, is_called)
    };
    pg::relation_kind(oid) == pg_sys::RELKIND_SEQUENCE
        && check() == pg_sys::AclResult::ACLCHECK_OK
        && share().value() != 0
}
