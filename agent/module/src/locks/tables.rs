//! Takes the table locks of `LOCK TABLE`, `TRUNCATE` and schema changes on all nodes, before the statement takes them on this one.
//!
//! Weaker modes than `SHARE UPDATE EXCLUSIVE` stay local: they conflict only with stronger ones, whose requests find them.

use super::acquire::{self, Lock};
use super::names::Kind;
use crate::mesh::own_function::find_own_function;
use crate::pg::tree::{Node, RelationName, Tree};
use crate::pg::{self, OpenRelation, lock_queue};
use pgaa_locks::Mode;
use pgrx::pg_sys::{
    self, AccessExclusiveLock, LockWaitPolicy, NodeTag, Oid, ShareLock, ShareRowExclusiveLock,
};

/// A table with a mode.
type Target = (Oid, u32);

/// Resolves the names to tables, and keeps those that the current role may lock. The statement itself raises the errors for the others.
fn resolve<'a>(
    names: impl IntoIterator<Item = RelationName<'a>>,
    mode: u32,
    privileges: u32,
) -> Vec<Target> {
    names
        .into_iter()
        .map(RelationName::find)
        .filter(|it| pg::owns_or_has_privilege(*it, privileges))
        .map(|it| (it, mode))
        .collect()
}

fn names_in(list: Tree<'_>) -> impl Iterator<Item = RelationName<'_>> {
    list.items().filter_map(Tree::relation_name)
}

/// The other tables that a column, a constraint or a partition in a statement locks.
fn related_tables(element: Tree) -> Vec<Target> {
    match element.node() {
        Node::Column(column) => column
            .constraints()
            .items()
            .flat_map(related_tables)
            .collect(),
        Node::Command(command) => related_tables(command.def()),
        Node::Constraint(constraint) => resolve(
            constraint.pktable().relation_name(),
            ShareRowExclusiveLock,
            pg_sys::ACL_REFERENCES,
        ),
        Node::Partition(partition) if !partition.concurrent => {
            resolve(partition.name().relation_name(), AccessExclusiveLock, 0)
        }
        _ => Vec::new(),
    }
}

/// `ATTACH PARTITION` checks the new rows against the tables that the parent refers to, and the default partition against the new bounds.
fn checked_by_attach((parent, mode): Target) -> Vec<Target> {
    let table = OpenRelation::if_exists(parent, pg_sys::AccessShareLock);
    let referenced = table
        .iter()
        .flat_map(|it| it.referenced_tables())
        .map(|it| (it, mode));
    referenced
        .chain([(pg::default_partition(parent), AccessExclusiveLock)])
        .collect()
}

/// The tables that a statement locks against their writers. Call it as the statement's role, with its `search_path`.
pub fn targets_of(statement: Tree) -> Vec<Target> {
    let own = |mode: u32| {
        if mode >= ShareLock {
            resolve(statement.targets(), mode, 0)
        } else {
            Vec::new()
        }
    };
    let related = |list: Tree| list.items().flat_map(related_tables).collect::<Vec<_>>();
    match statement.node() {
        Node::AlterTable(alter)
            if alter
                .cmds()
                .commands()
                .any(|it| it.subtype == pg_sys::AlterTableType::AT_AttachPartition) =>
        {
            let parents = resolve(statement.targets(), ShareRowExclusiveLock, 0).into_iter();
            [
                related(alter.cmds()),
                parents.flat_map(checked_by_attach).collect(),
            ]
            .concat()
        }
        Node::AlterTable(alter) => [own(alter.lock_mode()), related(alter.cmds())].concat(),
        Node::CreateIndex(index) if !index.concurrent => own(ShareLock),
        Node::CreateTable(create) => {
            let parents = names_in(create.inhRelations())
                .filter(|_| create.partbound().tag() != NodeTag::T_Invalid);
            [
                resolve(parents, AccessExclusiveLock, 0),
                related(create.tableElts()),
            ]
            .concat()
        }
        Node::CreateTrigger(create) => resolve(
            create.relation().relation_name(),
            ShareRowExclusiveLock,
            pg_sys::ACL_TRIGGER,
        ),
        Node::Drop(drop) if !drop.concurrent => own(AccessExclusiveLock)
            .into_iter()
            .map(|(it, mode)| (pg::table_of(it), mode))
            .collect(),
        Node::Rename(_) | Node::SetSchema(_) => own(AccessExclusiveLock),
        Node::Lock(lock) if lock.mode.cast_unsigned() >= pg_sys::ShareUpdateExclusiveLock => {
            resolve(
                names_in(lock.relations()),
                lock.mode.cast_unsigned(),
                pg_sys::ACL_UPDATE | pg_sys::ACL_DELETE | pg_sys::ACL_TRUNCATE,
            )
        }
        Node::Truncate(truncate) => {
            let mut tables: Vec<Oid> = names_in(truncate.relations())
                .map(RelationName::find)
                .collect();
            let may_truncate = |it: &Oid| pg::owns_or_has_privilege(*it, pg_sys::ACL_TRUNCATE);
            tables.retain(may_truncate);
            if truncate.behavior == pg_sys::DropBehavior::DROP_CASCADE {
                tables = pg::with_referencing_tables(tables);
            }
            tables
                .into_iter()
                .filter(may_truncate)
                .map(|it| (it, AccessExclusiveLock))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Takes these table locks on all nodes, except for tables that this transaction has created or has already locked.
pub fn lock_everywhere(targets: &[Target], waits: bool) {
    let is_needed = |(table, mode): &&Target| {
        let tag = lock_queue::relation_tag(*table);
        [pg_sys::RELKIND_RELATION, pg_sys::RELKIND_PARTITIONED_TABLE]
            .contains(&pg::relation_kind(*table))
            && ![*mode, AccessExclusiveLock]
                .into_iter()
                .any(|it| lock_queue::is_held(&tag, it))
            && has_table_locks(*table)
    };
    let lock = |(table, mode): &Target| Lock {
        name: Kind::Table.in_table(*table).name(vec![vec![1]]),
        mode: Mode::Table(*mode as u8),
        author: None,
    };
    let policy = if waits {
        LockWaitPolicy::LockWaitBlock
    } else {
        LockWaitPolicy::LockWaitError
    };
    acquire::take_all(
        &targets
            .iter()
            .filter(is_needed)
            .map(lock)
            .collect::<Vec<_>>(),
        policy,
        1,
    );
    acquire::leave();
}

/// Uses a catalog snapshot: `LOCK TABLE` must not fix the snapshot of `REPEATABLE READ`, or that would lack the last holder's commit.
fn has_table_locks(table: Oid) -> bool {
    find_own_function(c"has_table_locks", &[pg_sys::OIDOID])
        .is_some_and(|function| pg::with_catalog_snapshot(|| pg::call_predicate(function, table)))
}
