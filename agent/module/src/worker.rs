//! Recognises the mesh's apply workers, pins their settings, and tells what they are applying.

use crate::rule::Commit;
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;
use std::ffi::{CStr, c_void};
use std::ptr::null_mut;

/// The agent reads keys from the workers' conflict messages, so these must print values as its own sessions do.
/// The time zone stays: constraints and defaults may depend on it.
const PINNED: &[(&CStr, &CStr)] = &[
    (c"datestyle", c"ISO"),
    (c"intervalstyle", c"postgres"),
    (c"extra_float_digits", c"1"),
    (c"bytea_output", c"hex"),
    (c"lc_monetary", c"C"),
    (c"quote_all_identifiers", c"off"),
    // The database's owner can set these too, and they would end the worker.
    (c"exit_on_error", c"off"),
    #[cfg(not(any(feature = "pg15", feature = "pg16")))]
    (c"transaction_timeout", c"0"),
];

thread_local! {
    /// Does this apply worker belong to the mesh? `None` in other processes, and before it streams.
    static IN_MESH: Cell<Option<bool>> = const { Cell::new(None) };
}

/// A replicated change of one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Insert,
    Update,
    Delete,
}

impl Action {
    /// As in pglogical's messages.
    pub fn word(self) -> &'static str {
        match self {
            Action::Insert => "INSERT",
            Action::Update => "UPDATE",
            Action::Delete => "DELETE",
        }
    }
}

pub fn install() {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::RegisterXactCallback(Some(on_transaction), null_mut()) }
}

/// Is this process an apply worker of the mesh's database?
pub fn applies_for_mesh() -> bool {
    IN_MESH.get() == Some(true)
}

/// The schema `pgaa`, or the invalid OID. Needs a transaction.
pub fn own_schema() -> pg_sys::Oid {
    // SAFETY: a catalog lookup by a constant name.
    unsafe { pg_sys::get_namespace_oid(c"pgaa".as_ptr(), true) }
}

/// The remote transaction that is being applied.
pub fn remote_commit() -> Commit {
    // SAFETY: copies of variables of this process.
    unsafe {
        Commit {
            at: pg_sys::replorigin_session_origin_timestamp,
            origin: pg_sys::replorigin_session_origin,
        }
    }
}

/// What pglogical is applying; `None` within a function or statement that it has called. An `INSERT` that meets a
/// row fires update triggers, and only the error context tells the two apart. Too slow for every row.
pub fn action() -> Option<Action> {
    // SAFETY: the result is null, or a string in the current memory context.
    let context = unsafe {
        let text = pg_sys::GetErrorContextStack();
        (!text.is_null()).then(|| CStr::from_ptr(text))?
    };
    let rest = context.to_bytes().strip_prefix(b"apply ")?;
    let named = [Action::Insert, Action::Update]
        .into_iter()
        .find(|action| rest.starts_with(action.word().as_bytes()));
    // pglogical calls a delete "(unknown action)".
    Some(named.unwrap_or(Action::Delete))
}

/// An apply worker commits the transaction that sets up its origin before it receives the first change.
#[pg_guard]
extern "C-unwind" fn on_transaction(event: pg_sys::XactEvent::Type, _argument: *mut c_void) {
    let commits = event == pg_sys::XactEvent::XACT_EVENT_PRE_COMMIT;
    if !commits || remote_commit().origin == 0 || IN_MESH.get().is_some() || !is_apply_worker() {
        return;
    }
    IN_MESH.set(Some(own_schema() != pg_sys::InvalidOid));
    if applies_for_mesh() {
        pin_settings();
    }
}

fn is_apply_worker() -> bool {
    // SAFETY: the entry is null or lives as long as the process, and its names are terminated.
    unsafe {
        pg_sys::MyBgworkerEntry.as_ref().is_some_and(|entry| {
            CStr::from_ptr(entry.bgw_function_name.as_ptr()) == c"pglogical_apply_main"
        })
    }
}

/// As overrides they survive a reload and `RESET ALL`. A replicated statement can still set its author's values.
fn pin_settings() {
    for (name, value) in PINNED {
        // SAFETY: PostgreSQL copies the strings.
        unsafe {
            pg_sys::SetConfigOption(
                name.as_ptr(),
                value.as_ptr(),
                pg_sys::GucContext::PGC_SUSET,
                pg_sys::GucSource::PGC_S_OVERRIDE,
            );
        }
    }
}
