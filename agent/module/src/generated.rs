//! `pgaa.with_guard`: adds the branch for pglogical to a generated column's expression, or removes it. See
//! `functions/apply/generated_columns.sql`.
//!
//! It edits the stored tree, because parsing the expression again would run users' functions.

use crate::own_function::own_function;
use crate::row::bytes;
use pgrx::pg_sys::{self, Node, NodeTag, Oid};
use pgrx::{IntoDatum, PgBox, is_a, pg_guard};
use std::ptr::null_mut;

/// `pgaa.fills_defaults`: does pglogical itself ask, and no statement or function that it has called?
#[pg_guard]
pub unsafe extern "C-unwind" fn fills_defaults(_call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: both read a variable of this process.
    let is_nested =
        unsafe { pg_sys::InLocalUserIdChange() || pg_sys::InSecurityRestrictedOperation() };
    (crate::worker::applies_for_mesh() && !is_nested).into()
}

#[pg_guard]
pub unsafe extern "C-unwind" fn with_guard(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    let condition = own_function(c"fills_defaults", &[]);
    // SAFETY: the function is strict, and only the server makes values of the type pg_node_tree.
    let [mut whole, old, new] = unsafe {
        let stored = pg_sys::text_to_cstring(pgrx::pg_getarg_datum_raw(call, 0).cast_mut_ptr());
        let whole = pg_sys::stringToNode(stored).cast::<Node>();
        // ALTER COLUMN TYPE replaces the casts around the expression, so they stay outside.
        let old = pg_sys::strip_implicit_coercions(whole);
        let plain = guarded_part(old, condition).unwrap_or(old);
        let new = match pgrx::pg_getarg::<bool>(call, 1) {
            Some(true) => guard(plain, condition),
            _ => plain,
        };
        [whole, old, new].map(|tree| bytes(pg_sys::nodeToString(tree.cast())))
    };
    if let Some(start) = whole.windows(old.len()).position(|part| part == old) {
        whole.splice(start..start + old.len(), new);
    }
    whole
        .into_datum()
        .unwrap_or_else(|| pgrx::error!("the expression is missing"))
}

/// `CASE WHEN condition() THEN NULL ELSE plain END`
unsafe fn guard(plain: *mut Node, condition: Oid) -> *mut Node {
    let (none, form) = (
        pg_sys::InvalidOid,
        pg_sys::CoercionForm::COERCE_EXPLICIT_CALL,
    );
    // SAFETY: `plain` is an expression. New nodes are zeroed.
    unsafe {
        let mut case = PgBox::<pg_sys::CaseExpr>::alloc_node(NodeTag::T_CaseExpr);
        case.casetype = pg_sys::exprType(plain);
        case.casecollid = pg_sys::exprCollation(plain);
        let mut branch = PgBox::<pg_sys::CaseWhen>::alloc_node(NodeTag::T_CaseWhen);
        branch.expr =
            pg_sys::makeFuncExpr(condition, pg_sys::BOOLOID, null_mut(), none, none, form).cast();
        branch.result =
            pg_sys::makeNullConst(case.casetype, pg_sys::exprTypmod(plain), case.casecollid).cast();
        case.args = pg_sys::lappend(null_mut(), branch.into_pg().cast());
        case.defresult = plain.cast();
        case.into_pg().cast()
    }
}

/// The reverse of [`guard`].
unsafe fn guarded_part(tree: *mut Node, condition: Oid) -> Option<*mut Node> {
    // SAFETY: tags are checked first, and a CASE has at least one branch.
    unsafe {
        let case = is_a(tree, NodeTag::T_CaseExpr).then(|| &*tree.cast::<pg_sys::CaseExpr>())?;
        let first = (*(*(*case.args).elements)
            .ptr_value
            .cast::<pg_sys::CaseWhen>())
        .expr;
        let is_guard = is_a(first.cast(), NodeTag::T_FuncExpr)
            && (*first.cast::<pg_sys::FuncExpr>()).funcid == condition;
        is_guard.then_some(case.defresult.cast())
    }
}
