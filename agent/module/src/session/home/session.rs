//! Makes an application's transactions read-only, and withholds its commits, unless the lease covers them.

use super::roles::{self, Users, WriteScope};
use super::{MESH, SHARED, Term, ties, undo_log};
use crate::locks;
use crate::pg::tree::Tree;
use crate::pg::{self, copy_bytes, parameters};
use crate::session::{copies, suspended_roles};
use pgrx::pg_sys::{self, NodeTag, XactEvent};
use pgrx::{PgSqlErrorCode, ereport, pg_guard};
use std::cell::Cell;
use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr::null_mut;

/// The parameter `transaction_read_only`.
static mut READ_ONLY: *mut pg_sys::config_bool = null_mut();

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    /// It has run no statement to which the lease applies.
    Unfenced,
    /// It may write while the lease covers this term.
    Admitted(Term),
    ReadOnly,
    /// It has written, and passed the check before its commit.
    Committing(Term),
}

thread_local! {
    static TRANSACTION: Cell<Transaction> = const { Cell::new(Transaction::Unfenced) };
    /// The ID in `pgaa.term` of the term that has admitted the transaction.
    static TERM_ID: Cell<Option<u64>> = const { Cell::new(None) };
    /// The home of this session at its last statement, or at its login, with the roles that the session had then.
    static WRITE_SCOPE: Cell<Option<(WriteScope, Users)>> = const { Cell::new(None) };
}

// Not pgrx's wrappers: these run while an error is being raised.
unsafe extern "C-unwind" {
    fn geterrcode() -> c_int;
    fn errdetail(format: *const c_char, ...) -> c_int;
    fn ResetSequenceCaches();
}

pub fn install() {
    for parameter in parameters::all() {
        // SAFETY: runs once, in the postmaster's only thread. Both are booleans that have no such hook.
        unsafe {
            let parameter = parameter.cast::<pg_sys::config_bool>();
            match copy_bytes((*parameter).gen_.name).as_slice() {
                b"default_transaction_read_only" => (*parameter).show_hook = Some(show_default),
                b"transaction_read_only" => {
                    (*parameter).show_hook = Some(show_current);
                    READ_ONLY = parameter;
                }
                _ => {}
            }
        }
    }
    pg::on_transaction(on_transaction);
}

fn write_scope() -> WriteScope {
    WRITE_SCOPE.get().map_or(WriteScope::Free, |it| it.0)
}

/// Needs a transaction.
fn update_write_scope() -> WriteScope {
    WRITE_SCOPE.set(Some((roles::current_write_scope(), roles::current_users())));
    write_scope()
}

/// Runs before each statement, so it outlasts `BEGIN READ WRITE`. PostgreSQL then refuses writes and row locks itself.
#[pg_guard]
pub extern "C-unwind" fn fence_writes() {
    suspended_roles::check_statement();
    ties::check_term();
    let state = match TRANSACTION.get() {
        Transaction::Unfenced => match update_write_scope() {
            WriteScope::Free => return,
            WriteScope::Home(home) => admit(home),
            WriteScope::Several(..) => Transaction::ReadOnly,
        },
        Transaction::Admitted(term) if !lease_covers(term) || has_left_home(term.home) => {
            // It stays admitted, so that its commit is checked.
            return make_read_only();
        }
        state => state,
    };
    TRANSACTION.set(state);
    if state == Transaction::ReadOnly {
        make_read_only();
    }
}

fn admit(home: u64) -> Transaction {
    thread_local! {
        static LAST_TERM: Cell<Option<Term>> = const { Cell::new(None) };
    }
    let Some(term) = SHARED.share().writable_term(home) else {
        return Transaction::ReadOnly;
    };
    if LAST_TERM.replace(Some(term)).is_some_and(|it| it != term) && home == MESH {
        // SAFETY: as DISCARD SEQUENCES. Values that were cached in an earlier term are lower than another home's.
        unsafe { ResetSequenceCaches() };
    }
    let recorded = SHARED.share().home(home).and_then(|it| it.recorded);
    TERM_ID.set(recorded.filter(|it| it.0 == term.number).map(|it| it.1));
    locks::note_home(home);
    Transaction::Admitted(term)
}

/// Has `SET ROLE` given the transaction a role of another home? A transaction can write for only one home.
fn has_left_home(home: u64) -> bool {
    if WRITE_SCOPE
        .get()
        .is_some_and(|it| it.1 != roles::current_users())
    {
        update_write_scope();
    }
    ![WriteScope::Free, WriteScope::Home(home)].contains(&write_scope())
}

/// Does the lease cover the current transaction, with the roles of its last statement?
fn is_covered(term: Term) -> bool {
    lease_covers(term) && [WriteScope::Free, WriteScope::Home(term.home)].contains(&write_scope())
}

/// Makes the transaction read-only, and sets the reset value of `transaction_read_only` too.
///
/// The reset value avoids a defect of PostgreSQL 15, which lets `set_config()` reset the parameter in the middle of a statement.
fn make_read_only() {
    // SAFETY: sets variables of this process, which the end of the transaction resets.
    unsafe { (pg_sys::XactReadOnly, (*READ_ONLY).reset_val) = (true, true) };
}

/// Raises an error unless this transaction may write. Returns its term, if the lease applies to it.
pub fn require_home(what: &str) -> Option<Term> {
    fence_writes();
    match TRANSACTION.get() {
        Transaction::Unfenced => None,
        Transaction::Admitted(term) | Transaction::Committing(term) if is_covered(term) => {
            Some(term)
        }
        _ => {
            let code = PgSqlErrorCode::ERRCODE_READ_ONLY_SQL_TRANSACTION;
            ereport!(
                ERROR,
                code,
                format!("cannot {what} in a read-only transaction"),
                refusal_explanation()
            );
        }
    }
}

/// Does the current transaction belong to a home?
pub fn is_fenced() -> bool {
    TRANSACTION.get() != Transaction::Unfenced
}

/// Fences a utility statement. Those that control transactions also run in a failed one, which can't read catalogs.
#[pg_guard]
pub extern "C-unwind" fn fence_utility(statement: Tree) {
    let tag = statement.tag();
    if tag != NodeTag::T_TransactionStmt {
        fence_writes();
    }
    if let (NodeTag::T_ListenStmt, Transaction::Admitted(term)) = (tag, TRANSACTION.get()) {
        ties::tie_to_term(term, ties::Until::Disconnect);
    }
    ties::check_term();
}

/// The ID of the current transaction's term, if its commits can be undone. Those of `writes.home_roles` can't.
pub(super) fn logged_term() -> Option<u64> {
    matches!(TRANSACTION.get(), Transaction::Admitted(_)).then(|| TERM_ID.get())?
}

/// Makes the agent's transaction one of a home. Returns whether this server is that home.
pub(super) fn admit_agent(home: u64) -> bool {
    let state = admit(home);
    if state != Transaction::ReadOnly {
        TRANSACTION.set(state);
    }
    state != Transaction::ReadOnly
}

fn lease_covers(term: Term) -> bool {
    SHARED.share().covers(term)
}

fn require_lease(term: Term) {
    if !lease_covers(term) {
        let code = PgSqlErrorCode::ERRCODE_READ_ONLY_SQL_TRANSACTION;
        ereport!(
            ERROR,
            code,
            "cannot commit in a read-only transaction",
            refusal_explanation()
        );
    }
}

fn on_transaction(event: XactEvent::Type) {
    if [
        XactEvent::XACT_EVENT_COMMIT,
        XactEvent::XACT_EVENT_ABORT,
        XactEvent::XACT_EVENT_PREPARE,
    ]
    .contains(&event)
    {
        // SAFETY: a variable of this process.
        unsafe { (*READ_ONLY).reset_val = false };
        if TRANSACTION.get() != Transaction::Unfenced {
            locks::note_home(MESH);
        }
        let awaits_copies = matches!(TRANSACTION.get(), Transaction::Committing(_));
        if event != XactEvent::XACT_EVENT_COMMIT || !awaits_copies {
            ties::end_transaction();
        }
    }
    match (event, TRANSACTION.get()) {
        // The first transaction is that of the login, after which the client learns whether it can write.
        (XactEvent::XACT_EVENT_PRE_COMMIT, _) if WRITE_SCOPE.get().is_none() => {
            update_write_scope();
        }
        (XactEvent::XACT_EVENT_PRE_COMMIT, Transaction::Admitted(term)) if pg::has_written() => {
            require_lease(term);
            if let Some(id) = logged_term().filter(|_| undo_log::is_needed()) {
                // A later term closes this one before it takes the lock. So the later term sees every commit that
                // passes the second lease check.
                super::lock_latest_term(term.home, pg_sys::ShareLock);
                require_lease(term);
                undo_log::write(term, id);
            }
            TRANSACTION.set(Transaction::Committing(term));
            // Or it would wait for its copies for as long as this node is cut off.
            ties::tie_to_term(term, ties::Until::Commit);
        }
        (XactEvent::XACT_EVENT_PRE_PREPARE, Transaction::Admitted(_)) => {
            let code = PgSqlErrorCode::ERRCODE_FEATURE_NOT_SUPPORTED;
            let why = "It could commit after another node has become the home.";
            ereport!(
                ERROR,
                code,
                "cannot prepare a transaction that must write on the home",
                why
            );
        }
        // It ends in `acknowledge_commit`.
        (XactEvent::XACT_EVENT_COMMIT, Transaction::Committing(_)) => {}
        (
            XactEvent::XACT_EVENT_COMMIT
            | XactEvent::XACT_EVENT_ABORT
            | XactEvent::XACT_EVENT_PREPARE,
            _,
        ) => TRANSACTION.set(Transaction::Unfenced),
        _ => {}
    }
}

/// Runs at the end of each transaction, after its wait for copies.
pub fn acknowledge_commit() {
    if let Transaction::Committing(term) = TRANSACTION.get() {
        TRANSACTION.set(Transaction::Unfenced);
        ties::end_transaction();
        if !lease_covers(term) {
            copies::withhold_acknowledgement();
        }
    }
}

fn refusal_explanation() -> String {
    let home = match (TRANSACTION.get(), write_scope()) {
        (_, WriteScope::Several(one, other)) => {
            let [one, other] = [one, other].map(roles::describe_home);
            return format!(
                "This session's role belongs to {one} and to {other}, so it can write on neither. Revoke one of its memberships."
            );
        }
        (Transaction::Admitted(term), WriteScope::Home(home)) if home != term.home => {
            let [one, other] = [term.home, home].map(roles::describe_home);
            return format!(
                "This transaction has begun for {one}, and can't write for {other} too."
            );
        }
        (Transaction::Admitted(term) | Transaction::Committing(term), _) => term.home,
        (_, WriteScope::Home(home)) => home,
        (_, WriteScope::Free) => MESH,
    };
    let holder = SHARED.share().home(home).map_or([0; 64], |it| it.holder);
    let rule = match home {
        MESH => "Only the home takes writes".to_owned(),
        _ => format!("This role writes only on {}", roles::describe_home(home)),
    };
    match String::from_utf8_lossy(&holder).trim_end_matches('\0') {
        "" => format!("{rule}, and this node knows of none now: see pgaa-agent status."),
        name => format!("{rule}, and a transaction must begin there. The home is {name}."),
    }
}

/// Runs a statement so that PostgreSQL's refusal of a write names the home. An error may jump over this frame.
pub fn with_home_hint(statement: impl FnOnce()) {
    if TRANSACTION.get() == Transaction::Unfenced {
        return statement();
    }
    // SAFETY: the entry outlives its time on the stack, and owns nothing. Whoever catches an error restores the stack.
    unsafe {
        let mut entry = pg_sys::ErrorContextCallback {
            previous: pg_sys::error_context_stack,
            callback: Some(explain_refusal),
            arg: null_mut(),
        };
        pg_sys::error_context_stack = &raw mut entry;
        statement();
        pg_sys::error_context_stack = entry.previous;
    }
}

unsafe extern "C-unwind" fn explain_refusal(_argument: *mut c_void) {
    // SAFETY: error context callbacks may amend the error. No error with this code is raised under our lock.
    unsafe {
        if geterrcode() != PgSqlErrorCode::ERRCODE_READ_ONLY_SQL_TRANSACTION as c_int {
            return;
        }
        let is_own = matches!(TRANSACTION.get(), Transaction::Admitted(term) if is_covered(term));
        if !is_own && let Ok(text) = CString::new(refusal_explanation()) {
            errdetail(c"%s".as_ptr(), text.as_ptr());
        }
    }
}

/// Drivers choose among several hosts by these two parameters.
fn show_read_only(value: bool) -> *const c_char {
    let is_refused = || match write_scope() {
        WriteScope::Free => false,
        WriteScope::Home(home) => SHARED.share().writable_term(home).is_none(),
        WriteScope::Several(..) => true,
    };
    if value || is_refused() {
        c"on".as_ptr()
    } else {
        c"off".as_ptr()
    }
}

#[pg_guard]
extern "C-unwind" fn show_default() -> *const c_char {
    let value = pg::is_read_only_by_default();
    // A pooler gives the value of its first login to all later clients, whichever node is the home by then.
    if !value && crate::session::pooled::has_pooler() {
        return c"off".as_ptr();
    }
    show_read_only(value)
}

#[pg_guard]
extern "C-unwind" fn show_current() -> *const c_char {
    show_read_only(pg::is_read_only())
}
