//! Finds the local processes that hold a lock, without waiting for any.

use crate::locks::names::{self, Kind, LockedTable};
use crate::locks::shared::{self, slots};
use crate::locks::{ROW_MODES, advisory, mode_of, values};
use crate::pg::lock_table::{self, RelationLock};
use crate::pg::version::{self, Version};
use crate::pg::{self, OpenRelation, Relation, processes};
use crate::rows::scan::Access;
use crate::rows::{Table, shape};
use pgaa_locks::{Mode, Rows};
use pgrx::pg_sys::{self, ItemPointerData, Oid};

/// The sessions that are about to take the lock in a conflicting mode, or hold it although it can't be looked up.
///
/// Call it before [`in_server`]: a session stays in its slot's filter until [`in_server`] can find its lock.
pub fn in_slots(row: &Rows, mode: Mode) -> Vec<i32> {
    let (hash, table) = (
        names::hash_of(row),
        names::hash_of(&Rows::of_table(row.table.clone())),
    );
    let conflicting = ROW_MODES
        .into_iter()
        .filter(|it| it.conflicts_with(mode))
        .map(|it| shared::with_mode(hash, it));
    let holds = |slot: &shared::Slot| {
        let has = |it: u64| {
            slot.entering.contains(it) || !names::is_indexed(row) && slot.unindexed.contains(it)
        };
        slot.tables.contains(table) && conflicting.clone().any(has)
    };
    slots()
        .iter()
        .enumerate()
        .filter(|(_, slot)| holds(slot))
        .map(|(index, _)| processes::pid_at(index))
        .collect()
}

/// The processes whose locks in this server conflict, or that keep the row from being read. 0 is a prepared transaction. Needs a snapshot.
pub fn in_server(row: &Rows, mode: Mode) -> Vec<i32> {
    match Kind::of(&row.table) {
        Kind::Row | Kind::Value | Kind::Reference => in_heap(row, mode),
        Kind::Advisory => {
            let conflicts =
                |held: u32| held == pg_sys::ExclusiveLock || mode == Mode::Update && held != 0;
            let locks = lock_table::advisory_locks().into_iter();
            locks
                .filter(|it| conflicts(it.strongest()) && row.key == [advisory::encode(it.object)])
                .map(|it| it.pid)
                .collect()
        }
        Kind::Serializable => prepared_users(|_| true),
        Kind::Table => Vec::new(),
    }
}

fn in_heap(row: &Rows, mode: Mode) -> Vec<i32> {
    let oid = names::find_table(&row.table);
    if pg::relation_kind(oid) != pg_sys::RELKIND_RELATION {
        return Vec::new();
    }
    let Some(table) = OpenRelation::if_unlocked(oid) else {
        return exclusive_lockers(oid);
    };
    if !names::is_indexed(row) {
        return prepared_users(|it| it == oid);
    }
    if let Some(index) = table.indexes().find(|it| {
        OpenRelation::if_unlocked(*it)
            .map(OpenRelation::keep_lock)
            .is_none()
    }) {
        return exclusive_lockers(index);
    }
    let mut xids = Vec::new();
    // No row has a key that this node can't parse yet, such as a new label of an enum.
    _ = pg::in_subtransaction(|| xids = conflicting_xids(&table, row, mode));
    xids.into_iter()
        .filter(|it| version::is_running(*it))
        .map(lock_table::pid_of)
        .collect()
}

fn find_row(relation: &Relation, row: &Rows) -> Option<Vec<ItemPointerData>> {
    // SAFETY: the table is a heap, and gets only its own values.
    let table = relation
        .is_heap()
        .then(|| unsafe { Table::new(relation) })?;
    let key = LockedTable::new(relation, shape::key_numbers(relation)).parse_key(&table, row)?;
    Some(Access::by_key(&table, &key)?.dirty_versions(&table))
}

fn conflicting_xids(relation: &Relation, row: &Rows, mode: Mode) -> Vec<u32> {
    let is_value = Kind::of(&row.table) == Kind::Value;
    let places = if is_value {
        values::find_versions(relation, row)
    } else {
        find_row(relation, row).unwrap_or_default()
    };
    let mut xids = Vec::new();
    for version in places
        .into_iter()
        .filter_map(|place| Version::read(relation, place))
    {
        // The inserter counts as a holder: a peer can already have a version whose commit still waits for synchronous copies here.
        let row = version.row();
        xids.extend(
            (!row.is_frozen() && (mode > Mode::KeyShare || !row.is_updated()))
                .then(|| row.raw_xmin()),
        );
        let conflicts = |it: &&version::Locker| {
            if is_value {
                it.replaces
            } else {
                mode_of(it.mode).conflicts_with(mode)
            }
        };
        xids.extend(version.lockers.iter().filter(conflicts).map(|it| it.xid));
    }
    xids
}

/// The processes that hold or await `ACCESS EXCLUSIVE`. If it has just been released, returns 0 as a placeholder until the next check.
fn exclusive_lockers(relation: Oid) -> Vec<i32> {
    let is_exclusive = |it: &RelationLock| {
        it.object == relation && it.strongest().max(it.awaited) == pg_sys::AccessExclusiveLock
    };
    let pids: Vec<i32> = lock_table::relation_locks()
        .into_iter()
        .filter(is_exclusive)
        .map(|it| it.pid)
        .collect();
    if pids.is_empty() { vec![0] } else { pids }
}

/// A prepared transaction has no slot, so it may hold any lock that can't be looked up.
pub fn prepared_users(is_wanted: impl Fn(Oid) -> bool) -> Vec<i32> {
    let is_user = |it: &RelationLock| {
        it.pid == 0 && is_wanted(it.object) && it.strongest() >= pg_sys::RowShareLock
    };
    Vec::from_iter(
        (pg::may_have_prepared() && lock_table::relation_locks().iter().any(is_user)).then_some(0),
    )
}
