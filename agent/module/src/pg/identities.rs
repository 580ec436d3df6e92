//! Replaces the expression that fills an identity column with a call of `nextval()`. PostgreSQL would draw its values directly,
//! where no hook sees that.

use super::tree::Tree;
use super::{Call, OpenRelation, Relation, sequence};
use pgrx::pg_sys::{self, Expr, List, Node, NodeTag, Oid, Query, TupleDesc};
use pgrx::{PgMemoryContexts, pg_guard};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

/// The collation that marks a `nextval()` call for an identity column. No real collation has this OID, so SQL can't imitate it.
const OWN_CALL: Oid = Oid::from_u32(1);

type Visit<T> = unsafe extern "C-unwind" fn(*mut Node, *mut c_void) -> T;

unsafe extern "C-unwind" {
    #[cfg_attr(feature = "pg15", link_name = "query_tree_walker")]
    fn query_tree_walker_impl(
        query: *mut Node,
        visit: Visit<bool>,
        context: *mut c_void,
        flags: c_int,
    ) -> bool;
    #[cfg_attr(feature = "pg15", link_name = "expression_tree_walker")]
    fn expression_tree_walker_impl(
        node: *mut Node,
        visit: Visit<bool>,
        context: *mut c_void,
    ) -> bool;
    #[cfg_attr(feature = "pg15", link_name = "query_tree_mutator")]
    fn query_tree_mutator_impl(
        query: *mut Node,
        visit: Visit<*mut Node>,
        context: *mut c_void,
        flags: c_int,
    ) -> *mut Node;
    #[cfg_attr(feature = "pg15", link_name = "expression_tree_mutator")]
    fn expression_tree_mutator_impl(
        node: *mut Node,
        visit: Visit<*mut Node>,
        context: *mut c_void,
    ) -> *mut Node;
}

static mut NEXT_CHECK: pg_sys::ExecutorCheckPerms_hook_type = None;

thread_local! {
    /// Has a `COPY` begun that has not checked its privileges yet?
    static IS_COPYING: Cell<bool> = const { Cell::new(false) };
    /// The descriptors of the last [`replace_in_cache`]. `COPY` may still point to either.
    static PINNED: Cell<Option<[TupleDesc; 2]>> = const { Cell::new(None) };
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT_CHECK = pg_sys::ExecutorCheckPerms_hook;
        pg_sys::ExecutorCheckPerms_hook = Some(check_hook);
    }
}

/// Does this call fill an identity column? It needs no privilege.
pub fn is_own_call(call: Call) -> bool {
    // SAFETY: the call is running.
    unsafe { (*call.as_ptr()).fncollation == OWN_CALL }
}

/// Call it before each utility statement.
pub fn note_statement(statement: Tree) {
    // SAFETY: the node is read as its tag says.
    let is_from = || unsafe { (*statement.as_ptr().cast::<pg_sys::CopyStmt>()).is_from };
    IS_COPYING.set(statement.tag() == NodeTag::T_CopyStmt && is_from());
}

/// The last hook before `COPY` looks up the defaults. It has its table open by then.
unsafe extern "C-unwind" fn check_hook(
    tables: *mut List,
    #[cfg(not(feature = "pg15"))] privileges: *mut List,
    reports: bool,
) -> bool {
    // SAFETY: passes the call on. The list has range table entries.
    unsafe {
        let is_allowed = NEXT_CHECK.is_none_or(|next| {
            next(
                tables,
                #[cfg(not(feature = "pg15"))]
                privileges,
                reports,
            )
        });
        if let (true, [table]) = (IS_COPYING.take(), super::list_cells(tables)) {
            prepare_copy((*table.ptr_value.cast::<pg_sys::RangeTblEntry>()).relid);
        }
        is_allowed
    }
}

#[pg_guard]
extern "C-unwind" fn prepare_copy(table: pg_sys::Oid) {
    if let Some(table) = OpenRelation::cached(table) {
        replace_in_cache(&table);
    }
}

/// Returns the query itself, or a changed copy.
///
/// # Safety
///
/// The query must be rewritten, and not planned yet. An error may jump over this frame.
pub unsafe fn replace_in_query(query: *mut Query) -> *mut Query {
    // SAFETY: the caller's promise.
    unsafe {
        let writes = (*query).resultRelation != 0 || (*query).hasModifyingCTE;
        if writes && has_identity(query.cast(), null_mut()) {
            replace_identities(query.cast(), null_mut()).cast()
        } else {
            query
        }
    }
}

unsafe extern "C-unwind" fn has_identity(node: *mut Node, context: *mut c_void) -> bool {
    // SAFETY: each node is read as its tag says.
    unsafe {
        node.as_ref().is_some_and(|it| match it.type_ {
            NodeTag::T_NextValueExpr => true,
            NodeTag::T_Query => query_tree_walker_impl(node, has_identity, context, 0),
            _ => expression_tree_walker_impl(node, has_identity, context),
        })
    }
}

unsafe extern "C-unwind" fn replace_identities(node: *mut Node, context: *mut c_void) -> *mut Node {
    // SAFETY: each node is read as its tag says.
    unsafe {
        node.as_ref().map_or(node, |it| match it.type_ {
            NodeTag::T_NextValueExpr => call_for(&*node.cast()).cast(),
            NodeTag::T_Query => query_tree_mutator_impl(node, replace_identities, context, 0),
            _ => expression_tree_mutator_impl(node, replace_identities, context),
        })
    }
}

#[pg_guard]
extern "C-unwind" fn call_for(identity: &pg_sys::NextValueExpr) -> *mut Expr {
    let call = |function: u32, result: Oid, argument: *mut Expr| {
        let form = pg_sys::CoercionForm::COERCE_EXPLICIT_CALL;
        // SAFETY: these functions take one argument of that type.
        unsafe {
            let arguments = pg_sys::lappend(null_mut(), argument.cast());
            pg_sys::makeFuncExpr(
                function.into(),
                result,
                arguments,
                Oid::INVALID,
                OWN_CALL,
                form,
            )
            .cast()
        }
    };
    let sequence = sequence::constant(pg_sys::REGCLASSOID, identity.seqid.into());
    let value = call(pg_sys::F_NEXTVAL, pg_sys::INT8OID, sequence);
    match identity.typeId {
        pg_sys::INT2OID => call(pg_sys::F_INT2_INT8, pg_sys::INT2OID, value),
        pg_sys::INT4OID => call(pg_sys::F_INT4_INT8, pg_sys::INT4OID, value),
        _ => value,
    }
}

/// Makes an open table's identity columns look like columns with such a default, until anybody opens the table again.
fn replace_in_cache(table: &Relation) {
    let (original, columns) = (table.descriptor(), table.columns());
    let identities: Vec<_> = columns
        .iter()
        .filter(|it| it.attidentity != 0 && !it.attisdropped)
        .collect();
    if identities.is_empty() {
        return;
    }
    // SAFETY: the copy has the layout of the original, and constraints, because an identity is NOT NULL. All of it is allocated as the
    // cache frees it. The cache's reference passes from the original to the copy.
    unsafe {
        let call = |it: &&pg_sys::FormData_pg_attribute| {
            replace_identities(
                pg_sys::build_column_default(table.as_ptr(), it.attnum.into()),
                null_mut(),
            )
        };
        let calls: Vec<_> = identities.iter().map(call).collect();
        let copy = PgMemoryContexts::CacheMemoryContext.switch_to(|_| {
            let copy = pg_sys::CreateTupleDescCopyConstr(original);
            let constraints = &mut *(*copy).constr;
            let (known, count) = (constraints.defval, usize::from(constraints.num_defval));
            let defaults: *mut pg_sys::AttrDefault =
                pg_sys::palloc((count + calls.len()) * size_of::<pg_sys::AttrDefault>()).cast();
            if count > 0 {
                defaults.copy_from(known, count);
                pg_sys::pfree(known.cast());
            }
            constraints.defval = defaults;
            for (column, call) in identities.iter().zip(&calls) {
                let offset = std::ptr::from_ref(*column).byte_offset_from(original);
                let changed = &mut *copy
                    .byte_offset(offset)
                    .cast::<pg_sys::FormData_pg_attribute>();
                (changed.attidentity, changed.atthasdef) = (0, true);
                let (adnum, adbin) = (column.attnum, pg_sys::nodeToString(call.cast()));
                defaults
                    .add(constraints.num_defval.into())
                    .write(pg_sys::AttrDefault { adnum, adbin });
                constraints.num_defval += 1;
            }
            copy
        });
        (*copy).tdrefcount = 2;
        let entry = &mut *table.as_ptr();
        (entry.rd_att, entry.rd_isvalid) = (copy, false);
        for earlier in PINNED.replace(Some([original, copy])).into_iter().flatten() {
            (*earlier).tdrefcount -= 1;
            if (*earlier).tdrefcount == 0 {
                pg_sys::FreeTupleDesc(earlier);
            }
        }
    }
}
