//! Finds the local processes that hold a row, without waiting for any lock.

use crate::locks::mode_of;
use crate::locks::names::{self, LockedTable};
use crate::locks::shared::{self, slots};
use crate::pg::lock_table::{self, RelationLock};
use crate::pg::version::{self, Version};
use crate::pg::{self, OpenRelation, Relation, processes};
use crate::rows::Table;
use crate::rows::scan::Access;
use pgaa_locks::{Mode, Rows};
use pgrx::pg_sys::{self, Oid};
use std::sync::atomic::Ordering::SeqCst;

/// The sessions that are about to lock the row in a conflicting mode, or hold it although it can't be looked up.
///
/// Call it before [`in_heap`]: a session stays here until the heap shows its lock.
pub fn in_slots(row: &Rows, mode: Mode) -> Vec<i32> {
    let (hash, is_indexed) = (names::hash_of(row), names::is_indexed(row));
    let conflicting = (0..4)
        .map(mode_of)
        .filter(|it| it.conflicts_with(mode))
        .map(|it| shared::with_mode(hash, it));
    let holds = |slot: &shared::Slot| {
        let entering = slot.entering.load(SeqCst);
        conflicting
            .clone()
            .any(|it| it == entering || !is_indexed && slot.has_bit(it, row.key.is_empty()))
    };
    slots()
        .iter()
        .enumerate()
        .filter(|(_, slot)| holds(slot))
        .map(|(index, _)| processes::pid_at(index))
        .collect()
}

/// The processes whose locks in the heap conflict, or that keep the row from being read. 0 is a prepared transaction. Needs a snapshot.
pub fn in_heap(row: &Rows, mode: Mode) -> Vec<i32> {
    let oid = names::find_table(&row.table);
    if row.key.is_empty() || pg::relation_kind(oid) != pg_sys::RELKIND_RELATION {
        return Vec::new();
    }
    let Some(table) = OpenRelation::if_unlocked(oid) else {
        return exclusive_lockers(oid);
    };
    if !names::is_indexed(row) {
        return prepared_users(oid);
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
    _ = pg::in_subtransaction(|| xids = conflicting_xids(&table, row, mode).unwrap_or_default());
    xids.into_iter()
        .filter(|it| version::is_running(*it))
        .map(lock_table::pid_of)
        .collect()
}

fn conflicting_xids(relation: &Relation, row: &Rows, mode: Mode) -> Option<Vec<u32>> {
    // SAFETY: the table is a heap, and gets only its own values.
    let table = relation
        .is_heap()
        .then(|| unsafe { Table::new(relation) })?;
    let key = LockedTable::new(relation).parse_key(&table, row)?;
    let mut xids = Vec::new();
    for place in Access::by_key(&table, &key)?.dirty_versions(&table) {
        let Some(version) = Version::read(relation, place) else {
            continue;
        };
        // A peer can have a version whose commit still waits for its copies here.
        let row = version.row();
        xids.extend(
            (!row.is_frozen() && (mode > Mode::KeyShare || !row.is_updated()))
                .then(|| row.raw_xmin()),
        );
        xids.extend(
            version
                .lockers
                .iter()
                .filter(|it| mode_of(it.mode).conflicts_with(mode))
                .map(|it| it.xid),
        );
    }
    Some(xids)
}

/// The lock may have been released meanwhile. The next check finds that.
fn exclusive_lockers(relation: Oid) -> Vec<i32> {
    let is_exclusive = |it: &RelationLock| {
        it.relation == relation && it.held.max(it.awaited) == pg_sys::AccessExclusiveLock
    };
    let pids: Vec<i32> = lock_table::relation_locks()
        .into_iter()
        .filter(is_exclusive)
        .map(|it| it.pid)
        .collect();
    if pids.is_empty() { vec![0] } else { pids }
}

/// A prepared transaction has no slot, so it may hold any row that can't be looked up.
fn prepared_users(relation: Oid) -> Vec<i32> {
    let locks = if pg::may_have_prepared() {
        lock_table::relation_locks()
    } else {
        Vec::new()
    };
    locks
        .iter()
        .filter(|it| it.relation == relation && it.pid == 0 && it.held >= pg_sys::RowShareLock)
        .map(|it| it.pid)
        .collect()
}
