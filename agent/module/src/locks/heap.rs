//! Takes a row's lock across the nodes, before the heap takes it on this one.
//!
//! Foreign keys work the other way round, so that inserts need no round trip for the rows that they refer to: the check stays local, and the
//! removal of a referenced key asks all nodes.

use super::acquire::{self, Lock, Wait, locked_table, own_node};
use super::names::{Kind, LockedTable};
use super::{mode_of, moves, queues};
use crate::mesh::origins;
use crate::mesh::rule::Age;
use crate::pg::index::{self, Slot};
use crate::pg::version::{self, Newest, Version};
use crate::pg::{self, OpenRelation, Relation, Row};
use crate::rows::commits;
use pgaa_locks::{Mode, Node};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, ItemPointerData, LockTupleMode, LockWaitPolicy};
use std::cell::Cell;

/// The OID of `pg_largeobject`.
const LARGE_OBJECTS: u32 = 2613;

/// What the executor wants of the heap.
#[derive(Clone, Copy)]
pub struct RowOperation {
    pub place: ItemPointerData,
    pub mode: LockTupleMode::Type,
    pub policy: LockWaitPolicy::Type,
    /// Does the operation follow updates to the row's newest version, instead of using the version at `place`?
    pub follows: bool,
    /// Does the caller start over if the row is gone, or fail anyway? `ON CONFLICT` does.
    pub retries: bool,
    /// The new row of an update.
    pub replacement: Option<Slot>,
    pub deletes: bool,
}

impl RowOperation {
    /// For an update, or without a replacement for a delete.
    pub fn write(place: ItemPointerData, replacement: Option<Slot>) -> RowOperation {
        let mode = if replacement.is_none() {
            LockTupleMode::LockTupleExclusive
        } else {
            LockTupleMode::LockTupleNoKeyExclusive
        };
        RowOperation {
            place,
            mode,
            policy: LockWaitPolicy::LockWaitBlock,
            follows: false,
            retries: false,
            replacement,
            deletes: replacement.is_none(),
        }
    }
}

thread_local! {
    /// The hash of the first lock in the last call of [`enter`]; 0 if that call needed no lock.
    static ENTERED: Cell<u64> = const { Cell::new(0) };
    /// The last version whose author was looked up: its xmin, whether it is frozen and updated, and that author.
    static LAST_AUTHOR: Cell<(u32, [bool; 2], Option<Node>)> = const { Cell::new((0, [false; 2], None)) };
}

fn checks_foreign_key(wanted: &RowOperation) -> bool {
    wanted.mode == LockTupleMode::LockTupleKeyShare && pg::is_checking_foreign_key()
}

/// Call it before the heap locks or replaces a row, and [`acquire::leave`] afterwards. Returns false if the row is to be skipped.
#[pg_guard]
pub extern "C-unwind" fn enter(table: &Relation, wanted: &RowOperation) -> bool {
    let skips = wanted.policy == LockWaitPolicy::LockWaitSkip;
    ENTERED.set(0);
    let Some(locked) =
        locked_table(table).filter(|it| it.is_referenced() || !checks_foreign_key(wanted))
    else {
        return !(skips && queues::is_repeating());
    };
    acquire::leave();
    let (mut mode, mut wait, mut has_asked_for_job) =
        (mode_of(wanted.mode), Wait::new(wanted.policy), false);
    // This mode also locks the versions that have kept the key.
    let follows = wanted.follows || mode == Mode::KeyShare;
    loop {
        let newest = Version::newest(table, wanted.place);
        if std::mem::take(&mut has_asked_for_job) {
            queues::note_answer(
                wait.has_grant && matches!(&newest, Newest::Live(it) if it.is_at(wanted.place)),
            );
        }
        let version = match newest {
            _ if wait.is_busy => return false,
            Newest::Live(version) if follows || version.is_at(wanted.place) => version,
            // The heap reports that the version was replaced, and locks nothing. The executor then calls again for a newer version.
            Newest::Live(_) | Newest::Replaced => return true,
            Newest::Deleted(xid) => {
                wait.abandon();
                if !wanted.retries {
                    moves::refuse_if_moved(table, xid);
                }
                return true;
            }
        };
        let locks = locks_of(&locked, &version, wanted, mode);
        let Some(first) = locks.first() else {
            return !(skips && queues::is_repeating());
        };
        let Err(missing) = acquire::try_enter(&locks) else {
            ENTERED.set(first.name.hash);
            return true;
        };
        if mode < Mode::Update && changes_unique_value(version.row(), wanted.replacement) {
            mode = Mode::Update;
            continue;
        }
        if skips && mode > Mode::KeyShare && !wait.has_grant && missing.author != own_node() {
            if queues::passes_over(!version.is_at(wanted.place)) {
                return false;
            }
            has_asked_for_job = true;
        }
        drop(version);
        wait.request(&missing, 1);
    }
}

/// The locks that the transaction still needs for this version. The reference lock comes before the row's: as on one server, a transaction
/// that has checked a foreign key can then still update the row.
fn locks_of(
    locked: &LockedTable,
    version: &Version,
    wanted: &RowOperation,
    mode: Mode,
) -> Vec<Lock> {
    let (row, is_check) = (version.row(), checks_foreign_key(wanted));
    let is_new = row.is_own() && !row.is_updated();
    let reference = |mode, author| {
        Some(Lock {
            name: locked.reference_name(row)?,
            mode,
            author,
        })
    };
    let removes_key = locked.is_referenced()
        && !is_new
        && (wanted.deletes || changes_unique_value(row, wanted.replacement));
    let own = || {
        if is_check {
            return reference(Mode::KeyShare, own_node());
        }
        let name = locked.name(row);
        let author = if mode == Mode::KeyShare || acquire::has_reservation(&name) {
            None
        } else {
            author_of(row)
        };
        Some(Lock { name, mode, author })
    };
    let removal = removes_key.then(|| reference(Mode::RemoveKey, None));
    removal
        .into_iter()
        .chain((!is_held(version, mode)).then(own))
        .flatten()
        .collect()
}

/// Call it when the heap has followed updates, and locked the version at `wanted.place`. Returns false if it is to be skipped.
///
/// A local transaction that the heap has waited for may have given the row another key, and so another lock.
#[pg_guard]
pub extern "C-unwind" fn confirm(table: &Relation, wanted: &RowOperation) -> bool {
    let Some(locked) = locked_table(table).filter(|_| ENTERED.get() != 0) else {
        return true;
    };
    let name_of = |it: Version| {
        if checks_foreign_key(wanted) {
            locked.reference_name(it.row())
        } else {
            Some(locked.name(it.row()))
        }
    };
    let Some(name) = Version::read(table, wanted.place)
        .and_then(name_of)
        .filter(|it| it.hash != ENTERED.get())
    else {
        return true;
    };
    acquire::take_all(
        &[Lock {
            name,
            mode: mode_of(wanted.mode),
            author: None,
        }],
        wanted.policy,
        1,
    )
}

/// Call it before an insert.
#[pg_guard]
pub extern "C-unwind" fn before_insert(table: &Relation) {
    if locked_table(table).is_some() {
        acquire::await_open();
    }
}

/// Call it before a large object is changed or removed.
#[pg_guard]
pub extern "C-unwind" fn lock_large_object(object: u32) {
    if !pg::is_read_only() && acquire::takes_locks() {
        OpenRelation::table(LARGE_OBJECTS.into(), pg_sys::RowExclusiveLock).keep_lock();
        let name = Kind::Row
            .in_table(LARGE_OBJECTS.into())
            .name_by_number(object.into());
        acquire::take_all(
            &[Lock {
                name,
                mode: Mode::Update,
                author: None,
            }],
            LockWaitPolicy::LockWaitBlock,
            1,
        );
        acquire::leave();
    }
}

/// Does this transaction already hold the version? `FOR KEY SHARE` doesn't count: a foreign key's check takes it on this node only.
fn is_held(version: &Version, mode: Mode) -> bool {
    let suffices = |it: &version::Locker| {
        mode_of(it.mode) >= mode.max(Mode::Share) && version::is_current(it.xid)
    };
    version.row().is_own() || version.lockers.iter().any(suffices)
}

/// The node that has written a version. `None` for a copy, a repair, and an age that is in doubt.
fn author_of(row: Row) -> Option<Node> {
    let (xmin, flags) = (row.raw_xmin(), [row.is_frozen(), row.is_updated()]);
    if let (known, known_flags, author) = LAST_AUTHOR.get()
        && (known, known_flags) == (xmin, flags)
    {
        return author;
    }
    let author = match commits::row_age(row) {
        // A migration that rewrites a table seems to insert all its rows, while other nodes still know their earlier authors.
        Age::Exact(commit) if !row.is_updated() && commits::changed_schema(commit.at) => None,
        Age::Exact(commit) if commit.origin == 0 => own_node(),
        Age::Exact(commit) => origins::by_number(commit.origin).map(|it| it.node),
        Age::NotAfter(_) | Age::Unknown => None,
    };
    LAST_AUTHOR.set((xmin, flags, author));
    author
}

/// Such an update waits for `FOR KEY SHARE`, as a delete does.
fn changes_unique_value(old: Row, new: Option<Slot>) -> bool {
    new.is_some_and(|new| index::changes_unique_value(old, new))
}
