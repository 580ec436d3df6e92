//! Decides whether a session may take locks at once, and otherwise asks the lock worker.

use super::names::{self, Kind, LockedTable, Name};
use super::shared::{REQUEST_BYTES_MAX, shared};
use super::{now_ms, transaction};
use crate::mesh::{scope, worker};
use crate::pg::{self, Relation};
use pgaa_locks::{Mode, Node, Reply};
use pgrx::pg_sys::{self, LockWaitPolicy};
use pgrx::{PgSqlErrorCode, ereport};
use std::rc::Rc;
use std::sync::atomic::Ordering::SeqCst;

pub use transaction::leave;

pub struct Lock {
    pub name: Name,
    pub mode: Mode,
    /// The one node that takes it without a request. `None` if there is none, or it is unknown.
    pub author: Option<Node>,
}

/// The locks that need a request.
pub struct MissingLocks<'a> {
    locks: Vec<&'a Lock>,
    /// `None` if all nodes must be asked.
    pub author: Option<Node>,
}

/// Needs a transaction.
pub fn takes_locks() -> bool {
    super::are_enabled()
        && scope::is_application()
        && pg::is_serving()
        && worker::own_schema() != pg_sys::InvalidOid
}

pub fn locked_table(table: &Relation) -> Option<Rc<LockedTable>> {
    (super::are_enabled() && scope::is_application() && pg::is_serving())
        .then(|| names::locked_table(table))?
}

pub fn own_node() -> Option<Node> {
    super::worker::await_start();
    Some(shared().node.load(SeqCst))
}

fn is_open() -> bool {
    now_ms() < shared().open_until.load(SeqCst)
}

/// Waits while this server catches up after its start.
pub fn await_open() {
    transaction::begin();
    if !is_open() {
        Wait::new(LockWaitPolicy::LockWaitBlock).request(
            &MissingLocks {
                locks: Vec::new(),
                author: own_node(),
            },
            1,
        );
    }
}

/// Has the transaction used a reservation that covers this lock? Its author doesn't matter then.
pub fn has_reservation(name: &Name) -> bool {
    transaction::has_reservation(name)
}

/// Succeeds if the transaction may take these locks in this server now. Call [`leave`] once it has, so that granters find them there.
pub fn try_enter(locks: &[Lock]) -> Result<(), MissingLocks<'_>> {
    let (me, shared) = (own_node(), shared());
    // Announce before checking the watches. A granter begins its watch before it looks for holders, so one of the two sees the other.
    let announced = transaction::announce(locks);
    let (is_open, mut missing) = (
        is_open(),
        MissingLocks {
            locks: Vec::new(),
            author: me,
        },
    );
    for lock in locks {
        let author = if transaction::use_reservation(&lock.name) {
            me
        } else {
            lock.author
        };
        let is_watched = || {
            lock.name
                .scopes
                .iter()
                .chain([&lock.name.hash])
                .any(|it| shared.watches.at(*it).load(SeqCst) > 0)
        };
        if author != me || !is_open || is_watched() {
            missing.locks.push(lock);
            if author != me {
                missing.author = author.filter(|_| missing.author == me);
            }
        }
    }
    if !missing.locks.is_empty() && !transaction::is_granted(&missing.locks, missing.author) {
        transaction::withdraw(announced);
        return Err(missing);
    }
    locks
        .iter()
        .filter(|it| !names::is_indexed(&it.name.row))
        .for_each(transaction::publish_unindexed_lock);
    Ok(())
}

/// Waits until [`try_enter`] succeeds. Returns false if a lock is busy, and `policy` says to skip it. `width` is the
/// number of locks per row.
pub fn take_all(mut locks: &[Lock], policy: LockWaitPolicy::Type, width: usize) -> bool {
    while !locks.is_empty() {
        // A request contains each key, and possibly its scope too, so the keys may fill only half of it.
        let mut room = REQUEST_BYTES_MAX / 2 - 100;
        let fits = |it: &&Lock| {
            let bytes = it.name.row.table.len()
                + it.name
                    .row
                    .key
                    .iter()
                    .map(|part| part.len() + 2)
                    .sum::<usize>()
                + 8;
            room.checked_sub(bytes).map(|left| room = left).is_some()
        };
        let (batch, mut wait);
        ((batch, locks), wait) = (
            locks.split_at(locks.iter().take_while(fits).count()),
            Wait::new(policy),
        );
        while let Err(missing) = try_enter(batch) {
            wait.request(&missing, width);
            if wait.is_busy {
                return false;
            }
        }
    }
    true
}

/// The requests for some locks, which may have to be repeated if a row's author or key changes.
pub struct Wait {
    policy: LockWaitPolicy::Type,
    /// When `lock_timeout` expires. The first request sets it.
    deadline: Option<u64>,
    pub has_grant: bool,
    /// Is the row locked, and to be skipped?
    pub is_busy: bool,
}

impl Wait {
    pub fn new(policy: LockWaitPolicy::Type) -> Wait {
        Wait {
            policy,
            deadline: None,
            has_grant: false,
            is_busy: false,
        }
    }

    pub fn abandon(&mut self) {
        if std::mem::take(&mut self.has_grant) {
            transaction::release_last_grant();
        }
    }

    /// Asks the lock worker, and waits for its reply. `width` is the number of locks per row.
    pub fn request(&mut self, missing: &MissingLocks, width: usize) {
        let bulk = if self.deadline.is_none() {
            transaction::bulk_scopes(&missing.locks, width)
        } else {
            Vec::new()
        };
        self.abandon();
        let deadline = *self
            .deadline
            .get_or_insert_with(|| match pg::lock_timeout_ms() {
                0 => u64::MAX,
                limit => now_ms() + u64::from(limit.unsigned_abs()),
            });
        let waits = self.policy == LockWaitPolicy::LockWaitBlock;
        let subject = || {
            missing
                .locks
                .last()
                .map_or_else(|| "replication".to_owned(), |it| describe(&it.name))
        };
        match transaction::request(&missing.locks, bulk, (missing.author, waits), deadline) {
            Some(Reply::Granted(_)) => self.has_grant = true,
            Some(Reply::Busy) if self.policy == LockWaitPolicy::LockWaitSkip => self.is_busy = true,
            Some(Reply::Busy) => {
                ereport!(
                    ERROR,
                    PgSqlErrorCode::ERRCODE_LOCK_NOT_AVAILABLE,
                    format!("could not obtain lock on {}", subject())
                );
            }
            Some(Reply::Deadlock) => {
                let detail = format!(
                    "The wait for {} is part of a cycle that passes through another node, or through replication.",
                    subject()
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
                    "It has waited for {} across the nodes. pgaa-agent locks shows such waits.",
                    subject()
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

/// Describes a lock for an error message. For rows and tables, the wording is PostgreSQL's own.
fn describe(name: &Name) -> String {
    let [_, table] = names::split_name(&name.row.table).unwrap_or_default();
    let table = table.to_string_lossy();
    match name.kind() {
        Kind::Row | Kind::Reference => format!("row in relation \"{table}\""),
        Kind::Value => format!("a unique value in relation \"{table}\""),
        Kind::Table => format!("relation \"{table}\""),
        Kind::Advisory => "an advisory lock".to_owned(),
        Kind::Serializable => "serializable transactions".to_owned(),
    }
}
