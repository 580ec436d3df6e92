//! Takes a row's lock across the nodes, before the heap takes it on this one.

use super::names::{self, LockedTable, Name};
use super::shared::{self, own_slot, shared};
use super::{mode_of, moves, now_ms, queues, transaction};
use crate::mesh::rule::Age;
use crate::mesh::{origins, scope};
use crate::pg::scratch::Scratch;
use crate::pg::version::{self, Newest, Version};
use crate::pg::{self, OpenRelation, Relation, Row};
use crate::rows::{Table, commits};
use pgaa_locks::{Mode, Node, Reply};
use pgrx::pg_sys::{self, ItemPointerData, LockTupleMode, LockWaitPolicy};
use pgrx::{PgSqlErrorCode, ereport, pg_guard};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::SeqCst;

/// The OID of `pg_largeobject`.
const LARGE_OBJECTS: u32 = 2613;

/// What the executor wants of the heap.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub place: ItemPointerData,
    pub mode: LockTupleMode::Type,
    pub policy: LockWaitPolicy::Type,
    /// Is it the row's newest version, instead of the one at this place?
    pub follows: bool,
    /// Does the caller start over if the row is gone, or fail anyway? `ON CONFLICT` does.
    pub retries: bool,
    /// The new row of an update; otherwise null.
    pub replacement: *mut pg_sys::TupleTableSlot,
}

impl Wanted {
    /// For an update, or without a replacement for a delete.
    pub fn write(place: ItemPointerData, replacement: *mut pg_sys::TupleTableSlot) -> Wanted {
        let mode = if replacement.is_null() {
            LockTupleMode::LockTupleExclusive
        } else {
            LockTupleMode::LockTupleNoKeyExclusive
        };
        Wanted {
            place,
            mode,
            policy: LockWaitPolicy::LockWaitBlock,
            follows: false,
            retries: false,
            replacement,
        }
    }
}

thread_local! {
    /// Has this process set the row that it is about to lock?
    static IS_ENTERING: Cell<bool> = const { Cell::new(false) };
    /// The last version whose author was looked up: its xmin, whether it is frozen and updated, and that author.
    static LAST_AUTHOR: Cell<(u32, [bool; 2], Option<Node>)> = const { Cell::new((0, [false; 2], None)) };
}

fn takes_locks() -> bool {
    super::are_enabled() && scope::is_application() && pg::is_serving()
}

fn locked_table(table: &Relation) -> Option<Rc<LockedTable>> {
    takes_locks().then(|| names::locked_table(table))?
}

fn is_open() -> bool {
    now_ms() < shared().open_until.load(SeqCst)
}

/// Call it before the heap locks or replaces a row, and [`leave`] afterwards. Returns false if the row is to be skipped.
#[pg_guard]
pub extern "C-unwind" fn enter(table: &Relation, wanted: &Wanted) -> bool {
    let is_foreign_key =
        wanted.mode == LockTupleMode::LockTupleKeyShare && pg::is_checking_foreign_key();
    let Some(locked) = locked_table(table).filter(|_| !is_foreign_key) else {
        return !(wanted.policy == LockWaitPolicy::LockWaitSkip && queues::is_repeating());
    };
    share_intent(table, &locked);
    let (mut mode, mut wait) = (mode_of(wanted.mode), Wait::new(table, wanted.policy));
    let (skips, mut has_asked_for_job) = (wanted.policy == LockWaitPolicy::LockWaitSkip, false);
    loop {
        let newest = Version::newest(table, wanted.place);
        if std::mem::take(&mut has_asked_for_job) {
            queues::note_answer(
                wait.has_grant && matches!(&newest, Newest::Live(it) if it.is_at(wanted.place)),
            );
        }
        let version = match newest {
            _ if wait.is_busy => return false,
            Newest::Live(version) if wanted.follows || version.is_at(wanted.place) => version,
            // The heap reports that, and locks nothing. The executor asks again for a newer version.
            Newest::Live(_) | Newest::Replaced => return true,
            Newest::Deleted(xid) => {
                wait.abandon();
                if !wanted.retries {
                    moves::refuse_if_moved(table, xid);
                }
                return true;
            }
        };
        if is_held(&version, mode) {
            return !(skips && queues::is_repeating());
        }
        let name = locked.name(version.row());
        let author = || author_of(version.row()).filter(|_| mode > Mode::KeyShare);
        let Err(author) = try_enter(&name, mode, author) else {
            return true;
        };
        if skips
            && mode > Mode::KeyShare
            && !wait.has_grant
            && author != Some(shared().node.load(SeqCst))
        {
            if queues::passes_over(!version.is_at(wanted.place)) {
                return false;
            }
            has_asked_for_job = true;
        }
        if changes_unique_value(version.row(), wanted.replacement) {
            mode = Mode::Update;
        }
        drop(version);
        wait.request(&name, mode, author);
    }
}

/// Ends what [`enter`] has begun. From now on the heap shows whether the transaction holds the row.
pub fn leave() {
    if IS_ENTERING.replace(false) {
        own_slot().entering.store(0, SeqCst);
    }
}

/// Call it when the heap has followed updates, and locked the version at `wanted.place`. Returns false if it is to be skipped.
///
/// A local transaction that the heap has waited for may have given the row another key, and so another lock.
#[pg_guard]
pub extern "C-unwind" fn confirm(table: &Relation, wanted: &Wanted) -> bool {
    let entered = own_slot().entering.load(SeqCst);
    let Some(locked) = locked_table(table).filter(|_| IS_ENTERING.get()) else {
        return true;
    };
    let Some(name) = Version::read(table, wanted.place).map(|it| locked.name(it.row())) else {
        return true;
    };
    let mode = mode_of(wanted.mode);
    entered == shared::with_mode(name.hash, mode)
        || acquire_by_name(table, &name, mode, wanted.policy)
}

/// Call it before an insert.
#[pg_guard]
pub extern "C-unwind" fn before_insert(table: &Relation) {
    if let Some(locked) = locked_table(table) {
        share_intent(table, &locked);
    }
}

/// Waits while this server catches up after its start, or another node's migration has paused the table's writers.
fn share_intent(table: &Relation, locked: &LockedTable) {
    transaction::begin();
    if transaction::note_intent(locked.intent.hash, Mode::Share) {
        super::worker::await_start();
        let mut wait = Wait::new(table, LockWaitPolicy::LockWaitBlock);
        while let Err(author) = try_enter(&locked.intent, Mode::Share, || {
            Some(shared().node.load(SeqCst))
        }) {
            wait.request(&locked.intent, Mode::Share, author);
        }
        leave();
    }
}

/// Call it before a migration locks a table. It pauses the table's writers on other nodes, and waits for their rows.
///
/// Their commits could not be applied here while the migration holds its lock, so it could not go on to update the rows. Most
/// migrations don't, so it continues without the pause if that takes longer than `deadlock_timeout`.
pub fn pause_remote_writers(table: pg_sys::Oid) {
    if takes_locks() {
        let intent = names::intent_of(table);
        transaction::begin();
        if transaction::note_intent(intent.hash, Mode::Update) {
            let deadline = now_ms() + u64::from(pg::deadlock_timeout_ms().unsigned_abs());
            if transaction::request(&intent, Mode::Update, (None, true), deadline).is_none() {
                transaction::cancel_request();
            }
        }
    }
}

/// Call it before a large object is changed or removed.
#[pg_guard]
pub extern "C-unwind" fn lock_large_object(object: u32) {
    let may_write = !pg::is_read_only();
    if may_write && takes_locks() && crate::mesh::worker::own_schema() != pg_sys::InvalidOid {
        let table = OpenRelation::table(LARGE_OBJECTS.into(), pg_sys::RowExclusiveLock).keep_lock();
        let locked = LockedTable::new(&table);
        let name = locked.name_by_number(object.into());
        share_intent(&table, &locked);
        acquire_by_name(&table, &name, Mode::Update, LockWaitPolicy::LockWaitBlock);
        leave();
    }
}

/// Takes a lock without a known author.
fn acquire_by_name(
    table: &Relation,
    name: &Name,
    mode: Mode,
    policy: LockWaitPolicy::Type,
) -> bool {
    let mut wait = Wait::new(table, policy);
    while let Err(author) = try_enter(name, mode, || None) {
        wait.request(name, mode, author);
        if wait.is_busy {
            return false;
        }
    }
    true
}

/// A lock for a foreign key proves nothing, because only this node knows of it.
fn is_held(version: &Version, mode: Mode) -> bool {
    let suffices = |it: &version::Locker| {
        mode_of(it.mode) >= mode.max(Mode::Share) && version::is_current(it.xid)
    };
    version.row().is_own() || version.lockers.iter().any(suffices)
}

/// Succeeds if the transaction may lock the row now. Otherwise it returns the author for a request.
fn try_enter(
    name: &Name,
    mode: Mode,
    author: impl FnOnce() -> Option<Node>,
) -> Result<(), Option<Node>> {
    super::worker::await_start();
    let (shared, is_reserved) = (shared(), transaction::use_table(name));
    let me = Some(shared.node.load(SeqCst));
    // In this order: a granter begins its watch before it looks for holders.
    IS_ENTERING.set(true);
    own_slot()
        .entering
        .store(shared::with_mode(name.hash, mode), SeqCst);
    let author = if is_reserved { me } else { author() };
    let is_watched = || {
        name.scopes
            .iter()
            .chain([&name.hash])
            .any(|it| shared.watches.at(*it).load(SeqCst) > 0)
    };
    let is_granted = || {
        transaction::last_grant()
            .is_some_and(|it| it.row == name.hash && it.mode >= mode && it.granters.cover(author))
    };
    if !(author == me && is_open() && !is_watched() || is_granted()) {
        leave();
        return Err(author);
    }
    if !names::is_indexed(&name.row) {
        transaction::show_lock(name, mode);
    }
    Ok(())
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
        Age::Exact(commit) if commit.origin == 0 => Some(shared().node.load(SeqCst)),
        Age::Exact(commit) => origins::by_number(commit.origin).map(|it| it.node),
        Age::NotAfter(_) | Age::Unknown => None,
    };
    LAST_AUTHOR.set((xmin, flags, author));
    author
}

/// Such an update waits for `FOR KEY SHARE`, as a delete does.
fn changes_unique_value(old: Row, new: *mut pg_sys::TupleTableSlot) -> bool {
    // SAFETY: the slot has a row of the same heap, and the set has the numbers of its columns.
    let compare = || unsafe {
        let new = Row::new(
            old.table(),
            pg_sys::ExecFetchSlotHeapTuple(new, false, &mut false),
        );
        let unique = pg_sys::RelationGetIndexAttrBitmap(
            old.table().as_ptr(),
            pg_sys::IndexAttrBitmapKind::INDEX_ATTR_BITMAP_KEY,
        );
        let is_unique = |number: i16| {
            pg_sys::bms_is_member(
                i32::from(number) - pg_sys::FirstLowInvalidHeapAttributeNumber,
                unique,
            )
        };
        Table::new(old.table())
            .columns()
            .any(|it| is_unique(it.number) && it.differs(old, new))
    };
    // SAFETY: the result is a boolean.
    !new.is_null() && unsafe { Scratch::new(c"pgaa row key").run(compare) }
}

/// The requests for one row, which may have to be repeated if its author or key changes.
struct Wait<'a> {
    table: &'a Relation,
    policy: LockWaitPolicy::Type,
    /// From the first request on.
    deadline: Option<u64>,
    has_grant: bool,
    /// Is the row locked, and to be skipped?
    is_busy: bool,
}

impl<'a> Wait<'a> {
    fn new(table: &'a Relation, policy: LockWaitPolicy::Type) -> Wait<'a> {
        Wait {
            table,
            policy,
            deadline: None,
            has_grant: false,
            is_busy: false,
        }
    }

    fn abandon(&mut self) {
        if std::mem::take(&mut self.has_grant) {
            transaction::release_last_grant();
        }
    }

    fn request(&mut self, name: &Name, mode: Mode, author: Option<Node>) {
        self.abandon();
        let deadline = *self
            .deadline
            .get_or_insert_with(|| match pg::lock_timeout_ms() {
                0 => u64::MAX,
                limit => now_ms() + u64::from(limit.unsigned_abs()),
            });
        let table = self.table.name().to_string_lossy();
        match transaction::request(
            name,
            mode,
            (author, self.policy == LockWaitPolicy::LockWaitBlock),
            deadline,
        ) {
            Some(Reply::Granted(_)) => self.has_grant = true,
            Some(Reply::Busy) if self.policy == LockWaitPolicy::LockWaitSkip => self.is_busy = true,
            Some(Reply::Busy) => {
                ereport!(
                    ERROR,
                    PgSqlErrorCode::ERRCODE_LOCK_NOT_AVAILABLE,
                    format!("could not obtain lock on row in relation \"{table}\"")
                );
            }
            Some(Reply::Deadlock) => {
                let detail = format!(
                    "The wait for a row of \"{table}\" is part of a cycle that passes through another node, or through replication."
                );
                ereport!(
                    ERROR,
                    PgSqlErrorCode::ERRCODE_T_R_DEADLOCK_DETECTED,
                    "deadlock detected",
                    detail
                );
            }
            None => {
                let detail = format!(
                    "It has waited for a row of \"{table}\" across the nodes. pgaa-agent locks shows such waits."
                );
                ereport!(
                    ERROR,
                    PgSqlErrorCode::ERRCODE_LOCK_NOT_AVAILABLE,
                    "canceling statement due to lock timeout",
                    detail
                );
            }
        }
    }
}
