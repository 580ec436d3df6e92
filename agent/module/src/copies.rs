//! A commit's wait for its synchronous standbys. With `durability.strict`, a commit whose wait is cancelled gets no answer.
//!
//! One that may hold an `ACCESS EXCLUSIVE` lock waits after it has released its locks.
//! PostgreSQL waits before. But pglogical's WAL senders lock the indexes of a table whose rows they send, so they could
//! never send a transaction that has created, altered or truncated a table and written to it.

use crate::confine::scope;
use crate::home;
use crate::row::bytes;
use pgrx::pg_sys::{self, ResourceReleasePhase, SyncCommitLevel, XactEvent};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, pg_guard};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

const LOCAL: c_int = SyncCommitLevel::SYNCHRONOUS_COMMIT_LOCAL_FLUSH as c_int;

static IS_STRICT: GucSetting<bool> = GucSetting::<bool>::new(false);

thread_local! {
    /// The session's `log_min_messages` during a strict commit. The log hook sees only what would be logged.
    static LOG_LEVEL: Cell<Option<c_int>> = const { Cell::new(None) };
    /// The session's `synchronous_commit`, while a commit runs with `local` instead.
    static SUSPENDED: Cell<Option<c_int>> = const { Cell::new(None) };
    /// Has the transaction committed without its wait?
    static OWES_WAIT: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    let text = c"Ends a session whose wait for synchronous standbys is cancelled.";
    GucRegistry::define_bool_guc(
        c"pgaa.strict_copies",
        text,
        c"",
        &IS_STRICT,
        GucContext::Sighup,
        GucFlags::default(),
    );
    // SAFETY: the callbacks take no argument, and the library is never unloaded.
    unsafe {
        pg_sys::RegisterXactCallback(Some(on_transaction), null_mut());
        pg_sys::RegisterResourceReleaseCallback(Some(on_release), null_mut());
    }
}

/// Call it before each utility statement. The transaction that runs `COMMIT PREPARED` waits instead of the prepared one.
pub unsafe fn note_statement(statement: *const pg_sys::Node) {
    // SAFETY: the caller passes a parse tree, whose tag names its type.
    unsafe {
        if (*statement).type_ == pg_sys::NodeTag::T_TransactionStmt
            && (*statement.cast::<pg_sys::TransactionStmt>()).kind
                == pg_sys::TransactionStmtKind::TRANS_STMT_COMMIT_PREPARED
            && !pg_sys::IsTransactionBlock()
            && !pg_sys::IsSubTransaction()
        {
            postpone_wait();
        }
    }
}

fn postpone_wait() {
    // SAFETY: a variable of this process, which the end of the transaction restores.
    unsafe {
        if pg_sys::synchronous_commit > LOCAL {
            SUSPENDED.set(Some(pg_sys::synchronous_commit));
            pg_sys::synchronous_commit = LOCAL;
        }
    }
}

/// Call it for each message. Only a warning shows that the wait was cancelled.
pub fn note_message(message: &pg_sys::ErrorData) {
    // SAFETY: the name is null or terminated.
    if LOG_LEVEL.get().is_some() && unsafe { bytes(message.funcname) } == b"SyncRepWaitForLSN" {
        withhold_acknowledgement();
    }
}

/// The commit can't fail any more, and another node may lack it. So the session ends without an answer, as when PostgreSQL
/// terminates one that waits for a standby.
pub fn withhold_acknowledgement() {
    // SAFETY: sets variables of this process, as SyncRepWaitForLSN() and die() do.
    unsafe {
        pg_sys::whereToSendOutput = pg_sys::CommandDest::DestNone;
        pg_sys::ProcDiePending = 1;
        pg_sys::InterruptPending = 1;
    }
}

#[pg_guard]
extern "C-unwind" fn on_transaction(event: XactEvent::Type, _argument: *mut c_void) {
    const EXCLUSIVE: c_int = pg_sys::XACT_FLAGS_ACQUIREDACCESSEXCLUSIVELOCK as c_int;
    // SAFETY: variables of this process. The setting is restored before the transaction's settings are.
    unsafe {
        match event {
            XactEvent::XACT_EVENT_PRE_COMMIT => {
                if IS_STRICT.get() && !scope::is_mesh_process() {
                    LOG_LEVEL.set(Some(pg_sys::log_min_messages));
                    pg_sys::log_min_messages =
                        pg_sys::log_min_messages.min(pg_sys::WARNING as c_int);
                    // In the server's log, `log` ranks above errors.
                    if pg_sys::log_min_messages == pg_sys::LOG as c_int {
                        pg_sys::log_min_messages = pg_sys::WARNING as c_int;
                    }
                }
                if pg_sys::MyXactFlags & EXCLUSIVE != 0 {
                    postpone_wait();
                }
            }
            XactEvent::XACT_EVENT_COMMIT | XactEvent::XACT_EVENT_ABORT => {
                if let Some(level) = SUSPENDED.take() {
                    pg_sys::synchronous_commit = level;
                    OWES_WAIT.set(event == XactEvent::XACT_EVENT_COMMIT);
                }
            }
            _ => {}
        }
    }
}

#[pg_guard]
extern "C-unwind" fn on_release(
    phase: ResourceReleasePhase::Type,
    _is_commit: bool,
    is_top_level: bool,
    _argument: *mut c_void,
) {
    if phase != ResourceReleasePhase::RESOURCE_RELEASE_AFTER_LOCKS || !is_top_level {
        return;
    }
    if OWES_WAIT.take() {
        // SAFETY: the commit still holds interrupts off, as the function requires.
        unsafe { pg_sys::SyncRepWaitForLSN(pg_sys::XactLastCommitEnd, true) };
    }
    if let Some(level) = LOG_LEVEL.take() {
        // SAFETY: a variable of this process.
        unsafe { pg_sys::log_min_messages = level };
    }
    home::acknowledge();
}
