//! Passes the value of an application's `setval()` on to all nodes.

use crate::builtins::arguments;
use crate::confine::scope::{Identity, Scope};
use crate::own_function::find_own_function;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, FunctionCallInfo, Oid};

// Not pgrx's wrappers, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn setval_oid(call: FunctionCallInfo) -> Datum;
    fn setval3_oid(call: FunctionCallInfo) -> Datum;
}

/// `setval(sequence, value [, is_called])`
pub unsafe extern "C-unwind" fn setval(call: FunctionCallInfo) -> Datum {
    // SAFETY: the function is strict. This frame owns nothing, so an error may jump over it.
    unsafe {
        match (is_for_another_node(call), arguments(call)) {
            (true, given) => given[1].value,
            (false, [_, _]) => setval_oid(call),
            (false, _) => setval3_oid(call),
        }
    }
}

/// Passes the value on if the role may set it. Otherwise `setval()` raises its own error.
#[pg_guard]
unsafe extern "C-unwind" fn is_for_another_node(call: FunctionCallInfo) -> bool {
    if matches!(Identity::current().scope(), Scope::Mesh | Scope::Own) {
        return false;
    }
    crate::home::fence();
    let types = [pg_sys::REGCLASSOID, pg_sys::INT8OID, pg_sys::BOOLOID];
    let Some(share) = find_own_function(c"share_value", &types) else {
        return false;
    };
    // SAFETY: both functions have the same arguments, none of which is null.
    unsafe {
        let given = arguments(call);
        let (sequence, value) = (given[0].value, given[1].value);
        let is_called = given.get(2).map_or(true.into(), |it| it.value);
        let oid = Oid::from(sequence.value() as u32);
        let right = pg_sys::ACL_UPDATE as pg_sys::AclMode;
        let is_permitted = pg_sys::get_rel_relkind(oid) as u8 == pg_sys::RELKIND_SEQUENCE
            && pg_sys::pg_class_aclcheck(oid, pg_sys::GetUserId(), right)
                == pg_sys::AclResult::ACLCHECK_OK;
        is_permitted
            && pg_sys::OidFunctionCall3Coll(share, pg_sys::InvalidOid, sequence, value, is_called)
                .value()
                != 0
    }
}
