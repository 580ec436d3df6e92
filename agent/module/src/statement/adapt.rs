//! Adapts another node's statement to this one.
//!
//! What it drops may be missing here: an invalid index, for example. Each node keeps its own range of a sequence.

use super::tree::{self, Node};
use crate::confine::scope;
use crate::pg::{self, bytes};
use pgrx::pg_sys::{self, AlterTableType};
use std::ffi::CStr;
use std::ptr::null_mut;

/// Is this process running a statement of another node? `pgaa.run_statement()` sets the author.
pub fn is_replicated() -> bool {
    scope::is_mesh_process() && is_set(c"pgaa.author")
}

/// Returns a changed copy.
pub unsafe fn adapted(planned: *mut pg_sys::PlannedStmt) -> *mut pg_sys::PlannedStmt {
    // SAFETY: changes only the copy, whose lists hold nodes.
    unsafe {
        let copy: *mut pg_sys::PlannedStmt = pg_sys::copyObjectImpl(planned.cast()).cast();
        super::tablespaces::adapt(tree::node((*copy).utilityStmt));
        match tree::node((*copy).utilityStmt) {
            Node::CreateFunction(create) => super::role_clause::permit(create.options, false),
            Node::AlterFunction(alter) => super::role_clause::permit(alter.actions, true),
            Node::Drop(drop) => drop.missing_ok = true,
            Node::DropUserMapping(drop) => drop.missing_ok = true,
            Node::DropOwned(drop) => drop.roles = filtered(drop.roles, is_existing_role),
            Node::AlterSequence(alter) if is_set(c"pgaa.keeps_range") => {
                alter.options = filtered(alter.options, keeps_range);
            }
            Node::AlterTable(alter) => tree::commands(alter).into_iter().for_each(adapt_command),
            _ => {}
        }
        copy
    }
}

fn adapt_command(command: &mut pg_sys::AlterTableCmd) {
    match command.subtype {
        AlterTableType::AT_DropColumn | AlterTableType::AT_DropConstraint => {
            command.missing_ok = true;
        }
        AlterTableType::AT_SetIdentity if is_set(c"pgaa.keeps_range") => {
            // SAFETY: this subcommand has a list of options.
            command.def = unsafe { filtered(command.def.cast(), keeps_range).cast() };
        }
        _ => {}
    }
}

unsafe fn filtered(list: *mut pg_sys::List, keeps: fn(Node) -> bool) -> *mut pg_sys::List {
    // SAFETY: builds a new list of the same nodes.
    unsafe {
        let all = tree::pointers(list).into_iter();
        all.filter(|node| keeps(tree::node(*node)))
            .fold(null_mut(), |list, node| pg_sys::lappend(list, node.cast()))
    }
}

fn keeps_range(option: Node) -> bool {
    let Node::Option(option) = option else {
        return true;
    };
    // SAFETY: a string of the tree.
    let name = unsafe { bytes(option.defname) };
    !matches!(&name[..], b"restart" | b"start" | b"minvalue" | b"maxvalue")
}

fn is_existing_role(role: Node) -> bool {
    let Node::Role(role) = role else {
        return true;
    };
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::get_rolespec_oid(role, true) != pg_sys::InvalidOid }
}

pub fn is_set(name: &CStr) -> bool {
    !pg::setting(name).is_empty()
}
