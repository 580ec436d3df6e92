//! Keeps `ALTER DATABASE ... SET` and `ALTER ROLE ... SET` from reaching the mesh's senders, workers and sessions.
//!
//! It goes by where a value comes from, not by the parameter's name, so it also covers those of later versions.

use crate::mesh::{origin, scope, worker};
use crate::pg::{self, copy_bytes, parameters};
use crate::{locks, sender};
use pgrx::pg_sys::{self, GucContext, GucSource};
use std::cell::Cell;
use std::ffi::CStr;

/// Users' constraints, indexes and schema changes may rely on these, and on custom settings.
const KEPT: [&[u8]; 4] = [
    b"default_tablespace",
    b"default_text_search_config",
    b"search_path",
    b"timezone",
];

/// Custom settings that configure our own code.
const OWN_PREFIXES: [&[u8]; 3] = [b"pgaa.", b"pglogical.", b"plpgsql."];

/// The configuration files can't set these either. Sessions and senders get them from `postgres/client/pinned.rs`.
const PINNED_IN_WORKERS: &[(&CStr, &CStr)] = &[
    (c"default_transaction_deferrable", c"off"),
    (c"default_transaction_isolation", c"read committed"),
    (c"default_transaction_read_only", c"off"),
    (c"exit_on_error", c"off"),
    (c"idle_in_transaction_session_timeout", c"0"),
    (c"lock_timeout", c"0"),
    (c"statement_timeout", c"0"),
    // The other waiters check instead: see `apply/deadlock.rs`.
    (c"deadlock_timeout", c"1min"),
    // Our catalog queries have high estimates and few rows. Compiling one takes a fifth of a second.
    (c"jit", c"off"),
    // Values arrive as text.
    (c"array_nulls", c"on"),
    (c"xmloption", c"content"),
    // pglogical applies only our own tables. Their triggers decide conflicts, which are routine.
    (c"pglogical.conflict_resolution", c"apply_remote"),
    (c"pglogical.conflict_log_level", c"debug5"),
    // Keys and rows of conflicts are stored as text.
    (c"bytea_output", c"hex"),
    (c"datestyle", c"ISO"),
    (c"extra_float_digits", c"1"),
    (c"intervalstyle", c"postgres"),
    (c"lc_monetary", c"C"),
    (c"quote_all_identifiers", c"off"),
];

/// Connection strings can't name these, because older servers would refuse them.
const PINNED_EVERYWHERE: &[(&CStr, &CStr)] = &[
    #[cfg(not(any(feature = "pg15", feature = "pg16")))]
    (c"transaction_timeout", c"0"),
];

thread_local! {
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    pg::on_transaction(on_transaction);
}

/// A process applies the settings of its database and role in its first transaction.
fn on_transaction(event: pg_sys::XactEvent::Type) {
    if event != pg_sys::XactEvent::XACT_EVENT_PRE_COMMIT || IS_CONNECTED.replace(true) {
        return;
    }
    let is_worker = is_mesh_worker();
    let is_sender = is_mesh_sender();
    let is_any_sender = pg::is_sender();
    if is_sender {
        sender::install();
    } else if is_any_sender {
        sender::shutdown::watch_consumer();
        crate::session::feeds::install_in_sender();
    }
    if !is_worker && (is_sender || scope::is_mesh_process()) {
        crate::session::foreign_origin::adopt_transactions();
    }
    if !is_worker && !is_sender && scope::is_mesh_process() {
        crate::session::raw_text::install();
    }
    if is_worker || is_sender || scope::is_mesh_process() {
        origin::install_guard();
        restore_server_values();
        let in_workers = PINNED_IN_WORKERS.iter().filter(|_| is_worker);
        PINNED_EVERYWHERE
            .iter()
            .chain(in_workers)
            .for_each(pin_setting);
    }
    // The log hook sees only what would be logged.
    if is_worker && pg::log_level() >= pg_sys::WARNING as i32 {
        pin_setting(&(c"log_min_messages", c"warning"));
    }
}

fn is_mesh_worker() -> bool {
    worker::entry_point().is_some_and(|name| {
        name.starts_with(b"pglogical_") || name == locks::worker::ENTRY_POINT.as_bytes()
    }) && pg::database_oid() != pg_sys::InvalidOid
        && worker::own_schema() != pg_sys::InvalidOid
}

fn is_mesh_sender() -> bool {
    let is_sender = pg::is_logical_sender();
    is_sender && scope::is_mesh_connection()
}

/// A reload gives a parameter that is marked as read from a file the file's value, or else its default.
fn restore_server_values() {
    let overridden = GucSource::PGC_S_GLOBAL..=GucSource::PGC_S_DATABASE_USER;
    let mut needs_reload = false;
    for parameter in parameters::all() {
        // SAFETY: neither source is the default, so PostgreSQL's list of changed parameters stays right.
        unsafe {
            if overridden.contains(&(*parameter).source) && !is_kept(&copy_bytes((*parameter).name))
            {
                (*parameter).source = GucSource::PGC_S_FILE;
                (*parameter).reset_source = GucSource::PGC_S_FILE;
                needs_reload = true;
            }
        }
    }
    if needs_reload {
        // SAFETY: as after SIGHUP.
        unsafe { pg_sys::ProcessConfigFile(GucContext::PGC_SIGHUP) }
    }
}

fn is_kept(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    if name.contains(&b'.') {
        !OWN_PREFIXES.iter().any(|own| name.starts_with(own))
    } else {
        KEPT.contains(&name.as_slice())
    }
}

/// As an override it survives a reload and `RESET ALL`. A replicated statement can still set its author's value.
pub fn pin_setting((name, value): &(&CStr, &CStr)) {
    let (context, source) = (GucContext::PGC_SUSET, GucSource::PGC_S_OVERRIDE);
    // SAFETY: PostgreSQL copies the strings.
    unsafe { pg_sys::SetConfigOption(name.as_ptr(), value.as_ptr(), context, source) }
}
