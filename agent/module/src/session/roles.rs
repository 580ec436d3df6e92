//! Publishes the changes of roles and of the database's properties in their own transaction: see `docs/design/roles.md`.

use crate::mesh::own_function::{call_own_function, call_typed};
use crate::mesh::scope;
use crate::pg;
use crate::pg::tree::{Node, Tree};
use pgrx::pg_guard;
use pgrx::pg_sys::ObjectType::{OBJECT_DATABASE, OBJECT_ROLE};
use pgrx::pg_sys::{NodeTag, XactEvent};
use std::cell::Cell;

thread_local! {
    /// Has the current transaction run such a statement?
    static HAS_CHANGED: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    pg::on_transaction(|event| {
        let ends = [
            XactEvent::XACT_EVENT_PRE_COMMIT,
            XactEvent::XACT_EVENT_PRE_PREPARE,
        ];
        if HAS_CHANGED.take() && ends.contains(&event) {
            call_typed(c"publish_roles", [true.into()]);
            pg::next_command();
        }
    });
}

pub fn renames_role(statement: Tree) -> bool {
    matches!(statement.node(), Node::Rename(it) if it.renameType == OBJECT_ROLE)
}

fn changes_roles(statement: Tree) -> bool {
    let kind = match statement.node() {
        Node::AlterOwner(it) => it.objectType,
        Node::Comment(it) => it.objtype,
        Node::Grant(it) => it.objtype,
        Node::Rename(it) => it.renameType,
        _ => {
            return matches!(
                statement.tag(),
                NodeTag::T_AlterDatabaseSetStmt
                    | NodeTag::T_AlterDatabaseStmt
                    | NodeTag::T_AlterRoleSetStmt
                    | NodeTag::T_AlterRoleStmt
                    | NodeTag::T_CreateRoleStmt
                    | NodeTag::T_DropOwnedStmt
                    | NodeTag::T_DropRoleStmt
                    | NodeTag::T_GrantRoleStmt
                    | NodeTag::T_ReassignOwnedStmt
            );
        }
    };
    [OBJECT_DATABASE, OBJECT_ROLE].contains(&kind)
}

/// Call it after each utility statement.
#[pg_guard]
pub extern "C-unwind" fn note_statement(statement: Tree) {
    if changes_roles(statement) && scope::is_application() {
        HAS_CHANGED.set(true);
        if renames_role(statement) {
            call_own_function(c"order_role_rename");
        }
    }
}
