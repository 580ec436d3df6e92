//! The nodes of a running plan that lock rows with `SKIP LOCKED`.

use pgrx::pg_sys::{self, LockWaitPolicy, NodeTag, PlanState, TupleTableSlot};
use std::cell::Cell;
use std::ffi::c_void;

/// Valid while its query runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[repr(transparent)]
pub struct SkippingNode(*mut PlanState);

pub type NextRow = extern "C-unwind" fn(SkippingNode) -> *mut TupleTableSlot;

thread_local! {
    /// `ExecLockRows()`, which PostgreSQL doesn't export.
    static ORIGINAL: Cell<pg_sys::ExecProcNodeMtd> = const { Cell::new(None) };
}

// Not pgrx's wrapper, which would raise errors again without their position and context.
unsafe extern "C-unwind" {
    fn ExecReScan(node: *mut PlanState);
}

/// # Safety
///
/// The list must hold `PlanRowMark`s.
unsafe fn skips(marks: *const pg_sys::List) -> bool {
    // SAFETY: the caller's promise.
    unsafe {
        super::list_cells(marks).iter().any(|it| {
            (*it.ptr_value.cast::<pg_sys::PlanRowMark>()).waitPolicy == LockWaitPolicy::LockWaitSkip
        })
    }
}

/// Finds them in a query that has just started.
pub fn skipping_nodes(query: &pg_sys::QueryDesc) -> Vec<SkippingNode> {
    unsafe extern "C-unwind" fn visit(node: *mut PlanState, found: *mut c_void) -> bool {
        // SAFETY: the walker passes the nodes of the tree, and the vector. A node's plan has its kind.
        unsafe {
            if (*node).type_ == NodeTag::T_LockRowsState
                && skips((*(*node).plan.cast::<pg_sys::LockRows>()).rowMarks)
            {
                (*found.cast::<Vec<SkippingNode>>()).push(SkippingNode(node));
            }
            pg_sys::planstate_tree_walker(node, Some(visit), found)
        }
    }
    let mut found = Vec::new();
    // SAFETY: a started query has its plan, with all row marks, and the tree of its nodes.
    unsafe {
        if !query.planstate.is_null() && skips((*query.plannedstmt).rowMarks) {
            visit(query.planstate, (&raw mut found).cast());
        }
    }
    found
}

impl SkippingNode {
    /// Does it lock one row for each that it returns? A join may lock several.
    pub fn locks_one_row(self) -> bool {
        // SAFETY: the node has this kind, and each element of the list is an `ExecAuxRowMark`.
        unsafe {
            let marks =
                super::list_cells((*self.0.cast::<pg_sys::LockRowsState>()).lr_arowMarks).iter();
            let mut parents =
                marks.map(|it| (*(*it.ptr_value.cast::<pg_sys::ExecAuxRowMark>()).rowmark).prti);
            parents
                .next()
                .is_some_and(|first| parents.all(|it| it == first))
        }
    }

    /// Makes the executor call `wrapper` for each row. An error may jump over that.
    pub fn wrap(self, wrapper: NextRow) {
        // SAFETY: both types of functions have the same arguments and result.
        unsafe {
            let wrapper = std::mem::transmute::<NextRow, pg_sys::ExecProcNodeMtd>(wrapper);
            let previous = std::mem::replace(&mut (*self.0).ExecProcNodeReal, wrapper);
            ORIGINAL.set(ORIGINAL.get().or(previous));
        }
    }

    /// Null after the last one.
    pub fn next_row(self) -> *mut TupleTableSlot {
        // SAFETY: it is the function of such nodes.
        ORIGINAL
            .get()
            .map_or(std::ptr::null_mut(), |next| unsafe { next(self.0) })
    }

    pub fn restart(self) {
        // SAFETY: any node can be restarted between two rows.
        unsafe { ExecReScan(self.0) }
    }
}
