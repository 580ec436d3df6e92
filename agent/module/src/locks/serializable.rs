//! `SERIALIZABLE`. PostgreSQL checks the transactions of one node, so each must have the other nodes' commits in its snapshot.
//!
//! The mesh has a single lock for this, which one node holds at a time. A transaction that has written takes it at its
//! commit, and fails if its snapshot lacks a serializable commit of another node. Its retry takes the lock before its
//! snapshot, so a busy node can't starve the others.

use super::acquire::{self, Lock};
use super::names::Kind;
use super::shared::shared;
use super::transaction;
use crate::pg;
use pgaa_locks::Mode;
use pgrx::pg_sys::{self, LockWaitPolicy};
use pgrx::{PgSqlErrorCode, ereport};
use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

thread_local! {
    /// Has this session's last serializable commit failed here?
    static HAS_FAILED: Cell<bool> = const { Cell::new(false) };
    /// The start of the last transaction that has taken the lock before its snapshot.
    static LOCKED_EARLY: Cell<pg_sys::TimestampTz> = const { Cell::new(0) };
}

fn take_lock() {
    let name = Kind::Serializable
        .in_table(pg_sys::InvalidOid)
        .name_by_number(0);
    acquire::take_all(
        &[Lock {
            name,
            mode: Mode::Update,
            author: None,
        }],
        LockWaitPolicy::LockWaitBlock,
        1,
    );
}

fn has_locked_early() -> bool {
    LOCKED_EARLY.get() == pg::transaction_start() && transaction::is_active()
}

/// Call it after a statement that may have begun a transaction block, or set its isolation level.
pub fn note_start() {
    let may_write = || {
        pg::is_before_first_query()
            && pg::is_serializable()
            && !pg::is_read_only()
            && !pg::is_in_subtransaction()
    };
    if HAS_FAILED.get() && may_write() && !has_locked_early() && acquire::takes_locks() {
        take_lock();
        LOCKED_EARLY.set(pg::transaction_start());
    }
}

/// Does the current transaction need [`check_commit`]?
pub fn is_checked() -> bool {
    pg::is_serializable() && transaction::is_active() && pg::has_written()
}

pub fn check_commit() {
    HAS_FAILED.set(false);
    if !has_locked_early() {
        take_lock();
        check_snapshot();
    }
}

/// Fails a transaction that can't commit any more. Transaction IDs wrap around, so the time decides first.
pub fn check_snapshot() {
    let is_missing = |xid: &AtomicU32| pg::snapshot_lacks(xid.load(SeqCst));
    if shared().serialized_at.load(SeqCst) >= pg::transaction_start()
        && shared().serialized_xids.all().iter().any(is_missing)
    {
        HAS_FAILED.set(true);
        ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_T_R_SERIALIZATION_FAILURE,
            "could not serialize access due to a concurrent transaction on another node",
            "The transaction might succeed if retried."
        );
    }
}
