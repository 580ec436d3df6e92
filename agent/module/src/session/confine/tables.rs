//! Finds the table for which a function is being called.
//!
//! No hook reports that. But the writer, `COPY`, the planner and the executor all have the table locked and open
//! meanwhile.

use crate::mesh::scope::{Identity, Scope};
use crate::mesh::worker;
use crate::pg::scratch::Scratch;
use crate::pg::{self, OpenRelation};
use pgrx::pg_sys::{self, Oid};
use std::cell::Cell;
use std::slice;

/// The owners of users' tables.
pub enum Owners<Role> {
    /// The owners of the tables that this process has open.
    Open(Vec<Role>),
    /// None is open: of those that it has locked.
    Locked(Vec<Role>),
}

#[derive(Clone, Copy)]
struct TableUse {
    owner: Oid,
    is_open: bool,
}

thread_local! {
    /// The start of a statement or an applied transaction, and its tables. Listing locks is too slow for every row.
    static LOCKED: Cell<(pg_sys::TimestampTz, Vec<Oid>)> = const { Cell::new((0, Vec::new())) };
}

pub fn table_owners() -> Owners<Oid> {
    let uses = table_uses();
    let any_open = uses.iter().any(|table| table.is_open);
    let counted = uses.iter().filter(|table| table.is_open == any_open);
    let mut owners: Vec<Oid> = counted.map(|table| table.owner).collect();
    owners.dedup();
    if any_open {
        Owners::Open(owners)
    } else {
        Owners::Locked(owners)
    }
}

fn table_uses() -> Vec<TableUse> {
    let inspect_all = |tables: &[Oid]| tables.iter().copied().filter_map(inspect_table).collect();
    // SAFETY: both read the state of this process.
    let (started, no_cursors) = unsafe {
        (
            pg_sys::GetCurrentStatementStartTimestamp(),
            pg_sys::ThereAreNoReadyPortals(),
        )
    };
    let (listed_at, mut tables) = LOCKED.take();
    // The list may lack the current table. So it counts only where no earlier table can still be open.
    let is_valid = listed_at == started && no_cursors && Identity::current().scope() == Scope::Mesh;
    let mut uses: Vec<TableUse> = inspect_all(if is_valid { &tables } else { &[] });
    if !uses.iter().any(|table| table.is_open) {
        tables = locked_tables();
        uses = inspect_all(&tables);
    }
    LOCKED.set((started, tables));
    uses
}

fn inspect_table(table: Oid) -> Option<TableUse> {
    let relation = OpenRelation::cached(table)?;
    Some(TableUse {
        owner: relation.class().relowner,
        // SAFETY: the entry is pinned. One of its pins is ours.
        is_open: unsafe { (*relation.as_ptr()).rd_refcnt } > 1,
    })
}

fn locked_tables() -> Vec<Oid> {
    // SAFETY: the list is a copy, and is read before its memory context is deleted.
    unsafe {
        Scratch::new(c"pgaa locks").run(|| {
            let all = &*pg_sys::GetLockStatusData();
            let of_relation = pg_sys::LockTagType::LOCKTAG_RELATION as u8;
            slice::from_raw_parts(all.locks, all.nelements as usize)
                .iter()
                .filter(|lock| {
                    lock.pid == pg_sys::MyProcPid && lock.locktag.locktag_type == of_relation
                })
                .map(|lock| Oid::from(lock.locktag.locktag_field2))
                .filter(|relation| is_user_table(*relation))
                .collect()
        })
    }
}

fn is_user_table(relation: Oid) -> bool {
    let kinds = [
        pg_sys::RELKIND_RELATION,
        pg_sys::RELKIND_PARTITIONED_TABLE,
        pg_sys::RELKIND_MATVIEW,
    ];
    // SAFETY: catalog lookups, which tolerate a dropped relation.
    unsafe {
        let pglogical = pg_sys::get_namespace_oid(c"pglogical".as_ptr(), true);
        relation.to_u32() >= pg_sys::FirstNormalObjectId
            && kinds.contains(&pg::relation_kind(relation))
            && ![worker::own_schema(), pglogical].contains(&pg_sys::get_rel_namespace(relation))
    }
}
