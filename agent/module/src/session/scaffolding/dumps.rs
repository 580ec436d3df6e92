//! Skips the statements with which a dump of the mesh would drop and recreate pglogical. Its restore would fail at each.

use super::{guard, is_own_schema};
use crate::mesh::worker;
use crate::pg;
use crate::pg::tree::{Node, Tree};
use pgrx::pg_guard;
use pgrx::pg_sys::ObjectType::{self, OBJECT_EXTENSION, OBJECT_FUNCTION, OBJECT_SCHEMA};
use std::ffi::CStr;

const PGLOGICAL: Option<&CStr> = Some(c"pglogical");

/// Is it such a statement? A dump's session is known by the settings at its top.
#[pg_guard]
pub extern "C-unwind" fn is_skipped(statement: Tree) -> bool {
    concerns_only_pglogical(statement)
        && pg::read_setting(c"search_path").is_empty()
        && pg::read_setting(c"check_function_bodies") == b"off"
        && !guard::is_deliberate()
        && is_own_schema(worker::own_schema())
}

fn concerns_only_pglogical(statement: Tree) -> bool {
    match statement.node() {
        Node::CreateSchema(create) => {
            create.schemaname() == PGLOGICAL && create.schemaElts.is_null()
        }
        Node::AlterOwner(alter) => is_pglogical(alter.objectType, alter.object()),
        Node::Comment(comment) => is_pglogical(comment.objtype, comment.object()),
        Node::Drop(drop) => drop
            .objects()
            .items()
            .all(|it| is_pglogical(drop.removeType, it)),
        Node::Grant(grant) => grant
            .objects()
            .items()
            .all(|it| is_pglogical(grant.objtype, it)),
        _ => false,
    }
}

fn is_pglogical(kind: ObjectType::Type, object: Tree) -> bool {
    match (kind, object.node()) {
        (OBJECT_EXTENSION | OBJECT_SCHEMA, _) => object.string() == PGLOGICAL,
        (OBJECT_FUNCTION, Node::Signature(function)) => {
            function.objname().strings().next() == PGLOGICAL
        }
        _ => false,
    }
}
