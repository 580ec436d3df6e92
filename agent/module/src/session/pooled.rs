//! Adapts a connection of the packaged pooler, which serves one client after the other: see `docs/design/balancer.md`.

use super::statement::temporary::is_declared_temporary;
use crate::mesh::scope::{Identity, Scope};
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, Call};
use pgrx::pg_sys::{self, Datum, NodeTag, OnCommitAction, VariableSetKind, XactEvent};
use pgrx::{
    GucContext, GucFlags, GucRegistry, GucSetting, PgSqlErrorCode, PostgresGucEnum, ereport,
    pg_guard,
};
use std::cell::Cell;
use std::ffi::CStr;

/// When the connection passes to the pooler's next client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, PostgresGucEnum)]
enum PoolMode {
    #[name = c"none"]
    Unpooled,
    #[name = c"session"]
    Session,
    #[name = c"transaction"]
    Transaction,
}

static POOL_MODE: GucSetting<PoolMode> = GucSetting::<PoolMode>::new(PoolMode::Unpooled);

/// PgBouncer tracks the first six parameters for each client. The others last only until the transaction ends.
const POOL_SAFE_PARAMETERS: [&str; 11] = [
    "application_name",
    "client_encoding",
    "datestyle",
    "intervalstyle",
    "standard_conforming_strings",
    "timezone",
    "transaction",
    "transaction snapshot",
    "transaction_deferrable",
    "transaction_isolation",
    "transaction_read_only",
];

// Not pgrx's wrappers. The first would raise errors again without their context, and the second runs during a rollback.
unsafe extern "C-unwind" {
    fn set_config_by_name(call: Call) -> Datum;
    fn ResetSequenceCaches();
}

thread_local! {
    /// The highest mode that this connection has had. The setting alone won't do, because any client can run `RESET ALL`.
    static HIGHEST_MODE: Cell<PoolMode> = const { Cell::new(PoolMode::Unpooled) };
}

pub fn install() {
    let text = c"A pooler sets it on connections whose sessions or transactions belong to different clients.";
    GucRegistry::define_enum_guc(
        c"pgaa.pool_mode",
        text,
        c"",
        &POOL_MODE,
        GucContext::Userset,
        GucFlags::NO_SHOW_ALL,
    );
    pg::on_transaction(|event| {
        if [XactEvent::XACT_EVENT_COMMIT, XactEvent::XACT_EVENT_ABORT].contains(&event)
            && pools_transactions()
        {
            // SAFETY: as DISCARD SEQUENCES. Otherwise currval() and lastval() would return another client's value.
            unsafe { ResetSequenceCaches() };
        }
    });
}

fn pool_mode() -> PoolMode {
    HIGHEST_MODE.set(HIGHEST_MODE.get().max(POOL_MODE.get()));
    HIGHEST_MODE.get()
}

/// Does a pooler pass this connection's reported parameters on to its clients?
pub fn has_pooler() -> bool {
    pool_mode() != PoolMode::Unpooled
}

fn pools_transactions() -> bool {
    pool_mode() == PoolMode::Transaction
}

/// Raises an error if the pooler pools transactions. `instead` suggests an alternative that ends with the transaction.
pub fn refuse_session_state(what: &str, instead: &str) {
    // An extension's script has its settings restored.
    if pools_transactions()
        && Identity::current().scope() == Scope::Application
        && !pg::is_creating_extension()
    {
        ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_FEATURE_NOT_SUPPORTED,
            format!("{what} would pass to another client of the pooler"),
            format!("Port 6432 pools transactions. Connect to port 5432{instead}.")
        );
    }
}

fn check_parameter(name: &CStr, value: Option<&CStr>) {
    let name = name.to_string_lossy().to_lowercase();
    // Drivers set this one. All positive values give the same output as the default.
    let is_default =
        name == "extra_float_digits" && value.is_some_and(|it| [c"1", c"2", c"3"].contains(&it));
    if !is_default && !POOL_SAFE_PARAMETERS.contains(&name.as_str()) {
        refuse_session_state(
            &format!("the setting of {name}"),
            ", or use SET LOCAL in a transaction",
        );
    }
}

/// Call it before a utility statement.
#[pg_guard]
pub extern "C-unwind" fn check_statement(statement: Tree) {
    if !pools_transactions() {
        return;
    }
    let on_commit = match statement.node() {
        Node::Set(set) => {
            let resets =
                [VariableSetKind::VAR_SET_DEFAULT, VariableSetKind::VAR_RESET].contains(&set.kind);
            if let Some(name) = set.name().filter(|_| !set.is_local && !resets) {
                let is_plain =
                    name == c"extra_float_digits" && set.kind == VariableSetKind::VAR_SET_VALUE;
                // SAFETY: the statement is a SET with a value, for which the function returns a string.
                let value = is_plain.then(|| unsafe {
                    CStr::from_ptr(pg_sys::ExtractSetVariableArgs(statement.as_ptr().cast()))
                });
                check_parameter(name, value);
            }
            return;
        }
        Node::DeclareCursor(cursor)
            if cursor.options & pg_sys::CURSOR_OPT_HOLD.cast_signed() != 0 =>
        {
            return refuse_session_state("a cursor WITH HOLD", "");
        }
        Node::CreateTable(create) => create.oncommit,
        Node::CreateTableAs(create) => match create.target().node() {
            Node::Into(into) => into.onCommit,
            _ => return,
        },
        _ if statement.tag() == NodeTag::T_ListenStmt => return refuse_session_state("LISTEN", ""),
        _ if statement.tag() == NodeTag::T_PrepareStmt => {
            return refuse_session_state("PREPARE", "");
        }
        _ => OnCommitAction::ONCOMMIT_NOOP,
    };
    if on_commit != OnCommitAction::ONCOMMIT_DROP
        && statement.created().is_some_and(is_declared_temporary)
    {
        refuse_session_state("a temporary object", ", or use a table with ON COMMIT DROP");
    }
}

/// `set_config(name, value, is_local)`
pub unsafe extern "C-unwind" fn set_config(call: Call) -> Datum {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        check_call(call);
        set_config_by_name(call)
    }
}

/// # Safety
///
/// The call must be one of that function.
#[pg_guard]
unsafe extern "C-unwind" fn check_call(call: Call) {
    let lasts = pools_transactions() && call.get(2).is_none_or(|it| it.value() == 0);
    // SAFETY: the name is a text.
    let name = call
        .get(0)
        .filter(|_| lasts)
        .map(|it| unsafe { pg::c_string(it) });
    // Our event triggers keep notes on the connection in such parameters.
    name.filter(|it| !(it.to_bytes().starts_with(b"pgaa.") && pg::runs_as_superuser()))
        .into_iter()
        .for_each(|name| check_parameter(name, None));
}
