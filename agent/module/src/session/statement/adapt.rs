//! Adapts another node's statement to this one.
//!
//! The object that it drops may be missing here: an invalid index, for example. Each node keeps its own range of a
//! sequence.

use crate::mesh::scope;
use crate::pg;
use crate::pg::tree::{Node, Tree};
use pgrx::pg_sys::{self, AlterTableType};
use std::ffi::CStr;
use std::ptr::null_mut;

/// Is this process running a statement of another node? `pgaa.run_statement()` sets the author.
pub fn is_replicated() -> bool {
    scope::is_mesh_process() && is_set(c"pgaa.author")
}

/// Returns a changed copy.
///
/// # Safety
///
/// The statement must be valid.
pub unsafe fn adapted_copy(planned: *mut pg_sys::PlannedStmt) -> *mut pg_sys::PlannedStmt {
    // SAFETY: changes only the copy, whose lists hold nodes.
    unsafe {
        let copy: *mut pg_sys::PlannedStmt = pg_sys::copyObjectImpl(planned.cast()).cast();
        let statement = Tree::new((*copy).utilityStmt);
        super::tablespaces::adapt_tree(statement);
        match statement.node() {
            Node::CreateFunction(create) => {
                super::role_clause::permit_role_setting(create.options(), false)
            }
            Node::AlterFunction(alter) => {
                super::role_clause::permit_role_setting(alter.actions(), true)
            }
            Node::Drop(drop) => drop.edit().missing_ok = true,
            Node::DropUserMapping(drop) => drop.edit().missing_ok = true,
            Node::DropOwned(drop) => {
                drop.edit().roles = filtered_list(drop.roles(), is_existing_role)
            }
            Node::AlterSequence(alter) if is_set(c"pgaa.keeps_range") => {
                alter.edit().options = filtered_list(alter.options(), keeps_range);
            }
            Node::AlterTable(alter) => alter
                .cmds()
                .commands()
                .for_each(|it| adapt_command(it.edit())),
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
        // WAL that 0.4.0 has written has it in this form.
        AlterTableType::AT_DetachPartitionFinalize => {
            command.subtype = AlterTableType::AT_DetachPartition
        }
        AlterTableType::AT_SetIdentity if is_set(c"pgaa.keeps_range") => {
            // SAFETY: this subcommand has a list of options.
            command.def = filtered_list(unsafe { Tree::new(command.def) }, keeps_range).cast();
        }
        _ => {}
    }
}

fn filtered_list(list: Tree, keeps: fn(Node) -> bool) -> *mut pg_sys::List {
    let kept = list.items().filter(|item| keeps(item.node()));
    // SAFETY: builds a new list of the same nodes.
    kept.fold(null_mut(), |list, item| unsafe {
        pg_sys::lappend(list, item.as_ptr().cast())
    })
}

fn keeps_range(option: Node) -> bool {
    let Node::Option(option) = option else {
        return true;
    };
    let name = option.defname().unwrap_or_default().to_bytes();
    !matches!(name, b"restart" | b"start" | b"minvalue" | b"maxvalue")
}

fn is_existing_role(role: Node) -> bool {
    let Node::Role(role) = role else {
        return true;
    };
    // SAFETY: a catalog lookup.
    unsafe { pg_sys::get_rolespec_oid(&*role, true) != pg_sys::InvalidOid }
}

pub fn is_set(name: &CStr) -> bool {
    !pg::read_setting(name).is_empty()
}
