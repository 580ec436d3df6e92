//! Watches the utility statements of users' code.

use crate::mesh::scope::{Identity, Scope};
use crate::pg::tree::{Node, Tree};
use pgrx::pg_sys::NodeTag;
use pgrx::{PgSqlErrorCode, ereport, pg_guard};
use std::cell::Cell;

/// The statements that a confined function may run besides queries. A definition would stay on this node, and nothing
/// would check it.
const ALLOWED: &[NodeTag] = &[
    NodeTag::T_CallStmt,
    NodeTag::T_DoStmt,
    NodeTag::T_LockStmt,
    NodeTag::T_NotifyStmt,
    NodeTag::T_RefreshMatViewStmt,
    NodeTag::T_TruncateStmt,
    // Only ANALYZE can run in a function.
    NodeTag::T_VacuumStmt,
    NodeTag::T_VariableSetStmt,
    NodeTag::T_VariableShowStmt,
];

thread_local! {
    static LASTING: Cell<u64> = const { Cell::new(0) };
}

/// How many statements of this process may have left code to run later: in a cursor, a prepared statement or a
/// deferred trigger.
pub fn lasting_count() -> u64 {
    LASTING.get()
}

#[pg_guard]
pub extern "C-unwind" fn check_statement(statement: Tree) {
    let tag = statement.tag();
    let lasts = matches!(tag, NodeTag::T_DeclareCursorStmt | NodeTag::T_PrepareStmt)
        || matches!(statement.node(), Node::SetConstraints(set) if set.deferred);
    LASTING.set(LASTING.get() + u64::from(lasts));
    if Identity::current().scope() == Scope::Confined && !ALLOWED.contains(&tag) {
        ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_INSUFFICIENT_PRIVILEGE,
            "a function that replication calls can't change the schema or the session"
        );
    }
}
