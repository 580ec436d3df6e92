//! Redirects applications' calls of `setval()` to `pgaa.set_value`, which passes the value on to all nodes.
//!
//! No hook sees a call of a built-in function, so this changes each query before it is planned.

use crate::confine::scope::{Identity, Scope};
use crate::own_function::{find_own_function, own_function};
use crate::row::bytes;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Node, NodeTag, Oid};
use std::ffi::{c_char, c_int, c_void};
use std::ptr::null_mut;

const ARGUMENTS: [Oid; 3] = [pg_sys::REGCLASSOID, pg_sys::INT8OID, pg_sys::BOOLOID];
const SETVAL_2: u32 = 1576;
const SETVAL_3: u32 = 1765;
/// `SQLlanguageId`
const SQL: u32 = 14;

static mut NEXT: pg_sys::planner_hook_type = None;

type Walker = unsafe extern "C-unwind" fn(*mut Node, *mut c_void) -> bool;

// Not pgrx's wrappers, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn standard_planner(
        query: *mut pg_sys::Query,
        text: *const c_char,
        options: c_int,
        parameters: pg_sys::ParamListInfo,
    ) -> *mut pg_sys::PlannedStmt;
    #[cfg_attr(not(feature = "pg15"), link_name = "query_tree_walker_impl")]
    fn query_tree_walker(query: *mut Node, walk: Walker, state: *mut c_void, flags: c_int) -> bool;
    #[cfg_attr(not(feature = "pg15"), link_name = "expression_tree_walker_impl")]
    fn expression_tree_walker(node: *mut Node, walk: Walker, state: *mut c_void) -> bool;
    fn setval3_oid(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum;
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::planner_hook;
        pg_sys::planner_hook = Some(plan);
    }
}

unsafe extern "C-unwind" fn plan(
    query: *mut pg_sys::Query,
    text: *const c_char,
    options: c_int,
    parameters: pg_sys::ParamListInfo,
) -> *mut pg_sys::PlannedStmt {
    // SAFETY: the planner may change its query. This frame owns nothing, so an error may jump over it.
    unsafe {
        walk(query.cast(), null_mut());
        NEXT.unwrap_or(standard_planner)(query, text, options, parameters)
    }
}

unsafe extern "C-unwind" fn walk(node: *mut Node, state: *mut c_void) -> bool {
    // SAFETY: a node's tag names its type. This frame owns nothing, so an error may jump over it.
    unsafe {
        match node.as_ref().map(|node| node.type_) {
            None => return false,
            Some(NodeTag::T_Query) => return query_tree_walker(node, walk, state, 0),
            Some(NodeTag::T_FuncExpr) => {
                let call = node.cast::<pg_sys::FuncExpr>();
                if matches!((*call).funcid.to_u32(), SETVAL_2 | SETVAL_3) {
                    redirect(&mut *call);
                }
            }
            Some(_) => {}
        }
        expression_tree_walker(node, walk, state)
    }
}

#[pg_guard]
extern "C-unwind" fn redirect(call: &mut pg_sys::FuncExpr) {
    if matches!(Identity::current().scope(), Scope::Mesh | Scope::Own) {
        return;
    }
    let Some(function) = find_own_function(c"set_value", &ARGUMENTS) else {
        return;
    };
    if call.funcid.to_u32() == SETVAL_2 {
        // SAFETY: appends a new node to the query's own list.
        call.args =
            unsafe { pg_sys::lappend(call.args, pg_sys::makeBoolConst(true, false).cast()) };
    }
    call.funcid = function;
}

/// May this be an SQL function that calls `setval()`? The planner must not inline it: that comes after our hook.
#[pg_guard]
pub extern "C-unwind" fn is_wrapper(function: Oid) -> bool {
    if function.to_u32() < pg_sys::FirstNormalObjectId {
        return false;
    }
    // SAFETY: a catalog lookup. Both columns are stored as text, and are copied before the entry is released.
    let bodies = unsafe {
        let cache = pg_sys::SysCacheIdentifier::PROCOID as c_int;
        let entry = pg_sys::SearchSysCache1(cache, function.into());
        if entry.is_null() {
            return false;
        }
        let row = &*pg_sys::GETSTRUCT(entry).cast::<pg_sys::FormData_pg_proc>();
        let may_call =
            row.prolang.to_u32() == SQL && row.provolatile as u8 == pg_sys::PROVOLATILE_VOLATILE;
        let columns = [pg_sys::Anum_pg_proc_prosrc, pg_sys::Anum_pg_proc_prosqlbody];
        let bodies = may_call.then(|| {
            columns.map(|column| {
                let mut is_null = false;
                let body = pg_sys::SysCacheGetAttr(cache, entry, column as i16, &raw mut is_null);
                (!is_null).then(|| bytes(pg_sys::text_to_cstring(body.cast_mut_ptr())))
            })
        });
        pg_sys::ReleaseSysCache(entry);
        bodies
    };
    let marks = [
        "setval".to_owned(),
        format!(":funcid {SETVAL_2} "),
        format!(":funcid {SETVAL_3} "),
    ];
    bodies.into_iter().flatten().flatten().any(|body| {
        let body = String::from_utf8_lossy(&body).to_ascii_lowercase();
        marks.iter().any(|mark| body.contains(mark))
    })
}

/// `pgaa.set_value(sequence, value, is_called)`
pub unsafe extern "C-unwind" fn set_value(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: the function is strict, and has the arguments of setval(). This frame owns nothing, so an error may jump
    // over it.
    unsafe {
        crate::home::fence();
        match is_for_another_node(call) {
            true => pgrx::pg_getarg_datum_raw(call, 1),
            false => setval3_oid(call),
        }
    }
}

/// Passes the value on if the role may set it. Otherwise `setval()` raises its own error.
#[pg_guard]
unsafe extern "C-unwind" fn is_for_another_node(call: pg_sys::FunctionCallInfo) -> bool {
    // SAFETY: both functions have the same arguments, none of which is null.
    unsafe {
        let [sequence, value, is_called] = [0, 1, 2].map(|at| pgrx::pg_getarg_datum_raw(call, at));
        let oid = Oid::from(sequence.value() as u32);
        let right = pg_sys::ACL_UPDATE as pg_sys::AclMode;
        let is_permitted = pg_sys::get_rel_relkind(oid) as u8 == pg_sys::RELKIND_SEQUENCE
            && pg_sys::pg_class_aclcheck(oid, pg_sys::GetUserId(), right)
                == pg_sys::AclResult::ACLCHECK_OK;
        let (share, collation) = (own_function(c"share_value", &ARGUMENTS), pg_sys::InvalidOid);
        is_permitted
            && pg_sys::OidFunctionCall3Coll(share, collation, sequence, value, is_called).value()
                != 0
    }
}
