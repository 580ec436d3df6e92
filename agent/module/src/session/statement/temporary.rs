//! Recognises statements about temporary objects, which need no lease and are not replicated.

use super::parser::Token;
use crate::pg;
use crate::pg::tree::{Node, RelationName, Tree, Typed};
use pgrx::pg_sys::{self, InvalidOid, Oid};
use std::ffi::CString;

/// The object of a statement, as far as its names show before it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Nothing that another session does can make it touch a permanent object.
    SurelyTemporary,
    /// Temporary or missing relations. The event triggers check that afterwards.
    Temporary,
    /// Temporary and permanent relations.
    Mixed,
    Permanent,
    /// It names no existing relation as its target.
    Unknown,
}

/// Must be called with the role and search path that the statement has.
pub fn subject_of(statement: Tree) -> Subject {
    let (node, created, targets) = (statement.node(), statement.created(), statement.targets());
    match (created, &node) {
        (Some(relation), _) if is_declared_temporary(relation) => return Subject::SurelyTemporary,
        // A view of a temporary table is temporary.
        (None, _) | (_, Node::CreateView(_)) => {}
        (Some(_), _) => return Subject::Permanent,
    }
    let found: Vec<Oid> = targets
        .iter()
        .filter_map(|name| find_relation(*name))
        .collect();
    let temporary = found.iter().filter(|oid| is_temporary(**oid)).count();
    let is_all = |count| count == targets.len() && count > 0;
    match node {
        Node::Drop(_) | Node::CreateIndex(_)
            if is_all(temporary) && targets.iter().all(is_unambiguous) =>
        {
            Subject::SurelyTemporary
        }
        // Applications run DROP TABLE IF EXISTS before they create a temporary table. Without IF EXISTS the statement
        // waits for the lease: another node may have just created the table.
        Node::Drop(drop) if drop.missing_ok && is_all(temporary + targets.len() - found.len()) => {
            Subject::Temporary
        }
        _ if targets.is_empty() => Subject::Unknown,
        _ if is_all(temporary) => Subject::Temporary,
        _ if temporary > 0 => Subject::Mixed,
        _ => Subject::Permanent,
    }
}

/// Does a statement name the temporary schema, or a relation in it?
pub fn is_mentioned(tokens: &[Token]) -> bool {
    let schema = temporary_schema();
    tokens.iter().filter_map(Token::name).any(|name| {
        name == b"pg_temp"
            || schema != InvalidOid
                && CString::new(name)
                    .is_ok_and(|name| pg::relation_oid(schema, &name) != InvalidOid)
    })
}

pub fn is_declared_temporary(relation: Typed<pg_sys::RangeVar>) -> bool {
    relation.relpersistence as u8 == pg_sys::RELPERSISTENCE_TEMP
        || relation.schemaname() == Some(c"pg_temp")
}

/// Raises no error, so that the statement raises its own.
pub fn find_relation(relation: RelationName) -> Option<Oid> {
    let found = match relation.schema {
        // SAFETY: a catalog lookup, which only reads the name.
        None => unsafe { pg_sys::RelnameGetRelid(relation.name.as_ptr()) },
        // SAFETY: the same.
        Some(schema) => pg::relation_oid(
            unsafe { pg_sys::LookupNamespaceNoError(schema.as_ptr()) },
            relation.name,
        ),
    };
    (found != InvalidOid).then_some(found)
}

fn is_temporary(relation: Oid) -> bool {
    // SAFETY: a catalog lookup, which tolerates a dropped relation.
    unsafe { pg_sys::isTempNamespace(pg_sys::get_rel_namespace(relation)) }
}

/// Can no other session create a relation that hides this temporary one?
fn is_unambiguous(relation: &RelationName) -> bool {
    // SAFETY: the path is a new list of OIDs.
    let first = || unsafe { pg::list_oids(pg_sys::fetch_search_path(true)) }.next();
    relation.schema.is_some() || first() == Some(temporary_schema())
}

fn temporary_schema() -> Oid {
    let (mut schema, mut toast) = (InvalidOid, InvalidOid);
    // SAFETY: copies two variables of this process.
    unsafe { pg_sys::GetTempNamespaceState(&raw mut schema, &raw mut toast) };
    schema
}
