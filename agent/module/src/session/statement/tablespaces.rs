//! Tablespaces belong to each server. Where another node's statement names one that it can't use here, it gets the database's.

use crate::pg::tree::{Node, Tree};
use pgrx::pg_sys::{self, AlterTableType};
use std::ffi::c_char;
use std::ptr::null_mut;

/// Changes the tree.
///
/// # Safety
///
/// Nothing else may use the tree meanwhile.
pub unsafe fn adapt_tree(tree: Tree) {
    // SAFETY: the caller's promise. Catalog lookups.
    unsafe {
        let default = || pg_sys::get_tablespace_name(pg_sys::MyDatabaseTableSpace);
        let each = |list: Tree| list.items().for_each(|part| adapt_tree(part));
        match tree.node() {
            Node::CreateSchema(create) => each(create.schemaElts()),
            Node::AlterTable(alter) => each(alter.cmds()),
            Node::Column(column) => each(column.constraints()),
            Node::CreateTable(create) => {
                replace_name(&mut create.edit().tablespacename, null_mut());
                each(create.tableElts());
            }
            Node::CreateTableAs(create) => {
                replace_name(&mut (*create.into).tableSpaceName, null_mut())
            }
            Node::CreateIndex(index) => replace_name(&mut index.edit().tableSpace, null_mut()),
            Node::Constraint(constraint) => {
                replace_name(&mut constraint.edit().indexspace, null_mut())
            }
            Node::Command(set) if set.subtype == AlterTableType::AT_SetTableSpace => {
                replace_name(&mut set.edit().name, default())
            }
            Node::Command(command) => adapt_tree(command.def()),
            Node::MoveAll(all) => {
                let all = all.edit();
                replace_name(&mut all.new_tablespacename, default());
                replace_name(&mut all.orig_tablespacename, all.new_tablespacename);
            }
            _ => {}
        }
    }
}

/// # Safety
///
/// The name must be null or terminated.
unsafe fn replace_name(name: &mut *mut c_char, instead: *mut c_char) {
    if name.is_null() {
        return;
    }
    // SAFETY: catalog lookups. The function takes an OID and a text, and returns null for an unknown tablespace.
    let is_usable = unsafe {
        let oid = pg_sys::get_tablespace_oid(*name, true);
        let arguments = [Some(oid.into()), Some(crate::pg::text_datum(c"CREATE"))];
        oid == pg_sys::MyDatabaseTableSpace
            || oid != pg_sys::InvalidOid
                && pgrx::direct_function_call(pg_sys::has_tablespace_privilege_id, &arguments)
                    == Some(true)
    };
    if !is_usable {
        *name = instead;
    }
}
