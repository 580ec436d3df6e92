//! Extends to the other nodes the locks that don't go through the heap: advisory locks, table locks and `SERIALIZABLE`.
//!
//! A role with a home writes only on that server, so its advisory locks and serializable checks stay local.

use super::home;
use crate::locks::advisory::{self, Advisory};
use crate::locks::{acquire, serializable, tables, values};
use crate::mesh::scope::{Identity, Scope};
use crate::pg::index::Slot;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, Call, lock_queue};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, NodeTag, XactEvent};

pub fn install() {
    pg::on_transaction(|event| {
        let is_ending = [
            XactEvent::XACT_EVENT_PRE_COMMIT,
            XactEvent::XACT_EVENT_PRE_PREPARE,
        ]
        .contains(&event);
        if is_ending && needs_serializable_check() {
            serializable::check_commit();
        }
    });
}

fn needs_serializable_check() -> bool {
    serializable::is_checked() && acquire::takes_locks() && !home::is_fenced()
}

/// See [`values::lock_entries`]. As on one server, a serializable transaction then gets 40001 rather than a unique violation.
#[pg_guard]
#[expect(improper_ctypes_definitions, reason = "only Rust calls it")]
pub extern "C-unwind" fn after_write(
    table: &pg::Relation,
    rows: &[Slot],
    old: Option<pg_sys::ItemPointerData>,
) {
    values::lock_entries(table, rows, old);
    if needs_serializable_check() {
        serializable::check_snapshot();
    }
}

/// `pg_advisory_lock()` and its relatives, each of which takes a `bigint` or two `integer`s.
///
/// This frame owns nothing, so an error may jump over it.
pub extern "C-unwind" fn advisory_lock<
    const SHARED: bool,
    const WAITS: bool,
    const SESSION: bool,
>(
    call: Call,
) -> Datum {
    let key = match call.arguments() {
        [high, low] => [high.value.value() as u32, low.value.value() as u32, 2],
        _ => [
            (call.value(0).value() >> 32) as u32,
            call.value(0).value() as u32,
            1,
        ],
    };
    let mode = if SHARED {
        pg_sys::ShareLock
    } else {
        pg_sys::ExclusiveLock
    };
    let mut is_entered = false;
    let is_taken = enter_advisory(
        &Advisory {
            key,
            is_shared: SHARED,
            waits: WAITS,
            outlasts_transaction: SESSION,
        },
        &mut is_entered,
    ) && lock_queue::acquire(&advisory::tag_of(key), mode, SESSION, WAITS);
    if is_entered {
        advisory::leave();
    }
    (is_taken && !WAITS).into()
}

/// Returns false if another node has the lock.
#[pg_guard]
extern "C-unwind" fn enter_advisory(lock: &Advisory, is_entered: &mut bool) -> bool {
    if lock.outlasts_transaction {
        super::pooled::refuse_session_state("an advisory lock", ", or use pg_advisory_xact_lock()");
    }
    let outcome = (!home::is_fenced())
        .then(|| advisory::enter(lock))
        .flatten();
    *is_entered = outcome.is_some();
    outcome != Some(false)
}

/// A schema change takes its locks later, when it has the schema lease.
#[pg_guard]
pub extern "C-unwind" fn before_statement(statement: Tree) {
    let waits = match statement.node() {
        Node::Lock(lock) => !lock.nowait,
        Node::Truncate(_) if !pg::is_read_only() => true,
        _ => return,
    };
    if Identity::current().scope() == Scope::Application && acquire::takes_locks() {
        tables::lock_everywhere(&tables::targets_of(statement), waits);
    }
}

#[pg_guard]
pub extern "C-unwind" fn after_statement(tag: NodeTag) {
    match tag {
        NodeTag::T_TransactionStmt | NodeTag::T_VariableSetStmt => serializable::note_start(),
        NodeTag::T_CopyStmt => acquire::leave(),
        _ => {}
    }
}
