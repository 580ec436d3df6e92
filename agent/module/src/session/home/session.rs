//! Makes an application's transactions read-only, and withholds its commits, unless the lease covers them.

use super::{SHARED, boot_time_ms, displaced, ties};
use crate::mesh::{scope, worker};
use crate::pg::scratch::Scratch;
use crate::pg::tree::Tree;
use crate::pg::{self, copy_bytes, parameters};
use crate::session::mesh_settings;
use pgrx::pg_sys::{self, NodeTag, XactEvent};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, PgSqlErrorCode, ereport, pg_guard};
use std::cell::{Cell, OnceCell};
use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr::null_mut;

static DATABASE: GucSetting<Option<CString>> = GucSetting::<Option<CString>>::new(None);
static ROLES: GucSetting<Option<CString>> = GucSetting::<Option<CString>>::new(None);
static ALL_ROLES: GucSetting<bool> = GucSetting::<bool>::new(false);

/// The parameter `transaction_read_only`.
static mut READ_ONLY: *mut pg_sys::config_bool = null_mut();

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    /// It has run no statement to which the lease applies.
    Unfenced,
    /// It may write while the lease covers this term.
    Admitted(u64),
    ReadOnly,
    /// It has written, and passed the check before its commit.
    Committing(u64),
}

thread_local! {
    static TRANSACTION: Cell<Transaction> = const { Cell::new(Transaction::Unfenced) };
    /// Did the lease apply to this session's last statement, or to its login?
    static IS_FENCED: Cell<Option<bool>> = const { Cell::new(None) };
}

// Not pgrx's wrappers: these run while an error is being raised.
unsafe extern "C-unwind" {
    fn geterrcode() -> c_int;
    fn errdetail(format: *const c_char, ...) -> c_int;
    fn ResetSequenceCaches();
}

pub fn install() {
    let flags = GucFlags::default();
    let text = c"The database in which pgaa.home_only and pgaa.home_roles apply.";
    GucRegistry::define_string_guc(
        c"pgaa.home_database",
        text,
        c"",
        &DATABASE,
        GucContext::Sighup,
        flags,
    );
    let text = c"Lets applications write only on the home.";
    GucRegistry::define_bool_guc(
        c"pgaa.home_only",
        text,
        c"",
        &ALL_ROLES,
        GucContext::Sighup,
        flags,
    );
    let text = c"Lets the members of these roles write only on the home.";
    GucRegistry::define_string_guc(
        c"pgaa.home_roles",
        text,
        c"",
        &ROLES,
        GucContext::Sighup,
        flags,
    );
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

/// Does the lease apply to this session? Needs a transaction.
fn is_fenced() -> bool {
    thread_local! {
        /// The programs that the agent runs for a join connect with the streams' options, which don't mark its sessions.
        static IS_MESH: OnceCell<bool> = const { OnceCell::new() };
    }
    let Some(database) = DATABASE.get() else {
        return false;
    };

    if !runs_applications() || scope::is_mesh_process() {
        return false;
    }
    if IS_MESH.with(|known| *known.get_or_init(mesh_settings::is_mesh_connection)) {
        return false;
    }
    // A query can start another one for each of its rows.
    // SAFETY: the name is null or a string, and the result is a boolean.
    unsafe {
        Scratch::new(c"pgaa fence").run(|| {
            let name = pg_sys::get_database_name(pg::database_oid());
            !name.is_null()
                && copy_bytes(name) == database.as_bytes()
                && (ALL_ROLES.get() || has_home_role())
        })
    }
}

/// Sessions of clients do, and background workers such as pg_cron's jobs. Its launcher only logs them, and a parallel worker
/// is covered by its leader.
fn runs_applications() -> bool {
    let is_foreign = |name: &[u8]| {
        !name.starts_with(b"pglogical_")
            && ![&b"ParallelWorkerMain"[..], b"PgCronLauncherMain"].contains(&name)
    };
    // SAFETY: copies a variable of this process.
    let kind = unsafe { pg_sys::MyBackendType };
    kind == pg_sys::BackendType::B_BACKEND
        || pg::database_oid() != pg_sys::InvalidOid && worker::entry_point().is_some_and(is_foreign)
}

/// Since PostgreSQL 16 the creator of a role is a member that can only administer it.
fn can_act_as(user: pg_sys::Oid, role: pg_sys::Oid) -> bool {
    // SAFETY: catalog lookups.
    unsafe {
        #[cfg(not(feature = "pg15"))]
        if !pg_sys::has_privs_of_role(user, role) && !pg_sys::member_can_set_role(user, role) {
            return false;
        }
        pg_sys::is_member_of_role_nosuper(user, role)
    }
}

/// The role of the login counts, and that of `SET ROLE`.
fn has_home_role() -> bool {
    let roles = ROLES.get().unwrap_or_default();
    // SAFETY: PostgreSQL splits its own copy of the text, into a list of pointers into that copy.
    unsafe {
        let mut names: *mut pg_sys::List = null_mut();
        pg_sys::SplitIdentifierString(
            pg_sys::pstrdup(roles.as_ptr()),
            b',' as c_char,
            &raw mut names,
        );
        let users = [pg_sys::GetSessionUserId(), pg_sys::GetOuterUserId()];
        pg::list_cells(names).iter().any(|name| {
            let role = pg_sys::get_role_oid(name.ptr_value.cast(), true);
            role != pg_sys::InvalidOid && users.iter().any(|user| can_act_as(*user, role))
        })
    }
}

/// Runs before each statement, so it outlasts `BEGIN READ WRITE`. PostgreSQL then refuses writes and row locks itself.
#[pg_guard]
pub extern "C-unwind" fn fence_writes() {
    thread_local! {
        static LAST_TERM: Cell<u64> = const { Cell::new(0) };
    }
    ties::check_term();
    let state = match TRANSACTION.get() {
        Transaction::Unfenced => {
            let applies = is_fenced();
            IS_FENCED.set(Some(applies));
            if !applies {
                return;
            }
            let term = SHARED.share().lease.writable_term(boot_time_ms());
            if term.is_some_and(|term| ![0, term].contains(&LAST_TERM.replace(term))) {
                // SAFETY: as DISCARD SEQUENCES. Values that were cached in an earlier term are lower than another home's.
                unsafe { ResetSequenceCaches() };
            }
            term.map_or(Transaction::ReadOnly, Transaction::Admitted)
        }
        Transaction::Admitted(term) if !lease_covers(term) => {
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

/// PostgreSQL 15 lets `set_config()` reset the parameter in the middle of a statement.
fn make_read_only() {
    // SAFETY: sets variables of this process, which the end of the transaction resets.
    unsafe { (pg_sys::XactReadOnly, (*READ_ONLY).reset_val) = (true, true) };
}

/// Raises an error unless this transaction may write. Returns its term, if the lease applies to it.
pub fn require_home(what: &str) -> Option<u64> {
    fence_writes();
    match TRANSACTION.get() {
        Transaction::Unfenced => None,
        Transaction::Admitted(term) | Transaction::Committing(term) if lease_covers(term) => {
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
    // SAFETY: COPY runs with an active snapshot.
    unsafe {
        if tag == NodeTag::T_CopyStmt && is_away() && pg_sys::ActiveSnapshotSet() {
            displaced::check_snapshot(pg_sys::GetActiveSnapshot());
        }
    }
    ties::check_term();
}

/// Is `writes.mode` "home"?
pub fn has_one_writer() -> bool {
    ALL_ROLES.get()
}

/// Does an application's transaction run on a node that is not the one writer?
pub(super) fn is_away() -> bool {
    has_one_writer()
        && match TRANSACTION.get() {
            Transaction::ReadOnly => true,
            Transaction::Admitted(term) => !lease_covers(term),
            Transaction::Unfenced | Transaction::Committing(_) => false,
        }
}

fn lease_covers(term: u64) -> bool {
    SHARED.share().lease.covers(term, boot_time_ms())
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
        let awaits_copies = matches!(TRANSACTION.get(), Transaction::Committing(_));
        if event != XactEvent::XACT_EVENT_COMMIT || !awaits_copies {
            ties::end_transaction();
        }
    }
    match (event, TRANSACTION.get()) {
        // The first transaction is that of the login, after which the client learns whether it can write.
        (XactEvent::XACT_EVENT_PRE_COMMIT, _) if IS_FENCED.get().is_none() => {
            IS_FENCED.set(Some(is_fenced()))
        }
        (XactEvent::XACT_EVENT_PRE_COMMIT, Transaction::Admitted(term)) if pg::has_written() => {
            if !lease_covers(term) {
                let code = PgSqlErrorCode::ERRCODE_READ_ONLY_SQL_TRANSACTION;
                ereport!(
                    ERROR,
                    code,
                    "cannot commit in a read-only transaction",
                    refusal_explanation()
                );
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
            crate::session::copies::withhold_acknowledgement();
        }
    }
}

fn refusal_explanation() -> String {
    let home = SHARED.share().home;
    match String::from_utf8_lossy(&home).trim_end_matches('\0') {
        "" => "Only the home takes writes, and this node knows of none now: see pgaa-agent status."
            .to_owned(),
        name => format!(
            "Only the home takes writes, and a transaction must begin there. The home is {name}."
        ),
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
        let is_covered =
            matches!(TRANSACTION.get(), Transaction::Admitted(term) if lease_covers(term));
        if !is_covered && let Ok(text) = CString::new(refusal_explanation()) {
            errdetail(c"%s".as_ptr(), text.as_ptr());
        }
    }
}

/// Drivers choose among several hosts by these two parameters.
fn show_read_only(value: bool) -> *const c_char {
    let is_refused = || {
        IS_FENCED.get() == Some(true)
            && SHARED.share().lease.writable_term(boot_time_ms()).is_none()
    };
    if value || is_refused() {
        c"on".as_ptr()
    } else {
        c"off".as_ptr()
    }
}

#[pg_guard]
extern "C-unwind" fn show_default() -> *const c_char {
    // SAFETY: copies a variable of this process.
    show_read_only(unsafe { pg_sys::DefaultXactReadOnly })
}

#[pg_guard]
extern "C-unwind" fn show_current() -> *const c_char {
    // SAFETY: copies a variable of this process.
    show_read_only(unsafe { pg_sys::XactReadOnly })
}
