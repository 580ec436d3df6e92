//! Makes identity columns call `nextval()`. PostgreSQL would draw their values directly, where no hook sees that.

use crate::pg::identities::{self, OWN_CALL};
use crate::pg::tree::Tree;
use crate::pg::{self, Call, OpenRelation};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, List, NodeTag};
use std::cell::Cell;

static mut NEXT_CHECK: pg_sys::ExecutorCheckPerms_hook_type = None;

thread_local! {
    /// Has a `COPY` begun that has not checked its privileges yet?
    static IS_COPYING: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT_CHECK = pg_sys::ExecutorCheckPerms_hook;
        pg_sys::ExecutorCheckPerms_hook = Some(check_hook);
    }
}

/// Is it such a call? It needs no privilege.
pub fn is_marked(call: Call) -> bool {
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
        if let (true, [table]) = (IS_COPYING.take(), pg::list_cells(tables)) {
            prepare_copy((*table.ptr_value.cast::<pg_sys::RangeTblEntry>()).relid);
        }
        is_allowed
    }
}

#[pg_guard]
extern "C-unwind" fn prepare_copy(table: pg_sys::Oid) {
    if let Some(table) = OpenRelation::cached(table) {
        identities::replace_in_cache(&table);
    }
}
