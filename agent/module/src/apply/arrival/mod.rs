//! Reads each message of the stream before pglogical does, and takes the rows of users out of it.
//!
//! pglogical has no hook for that, so its calls into libpq lead here. It still applies the rows of our own tables, and commits.

pub mod connect;
pub mod domains;
pub mod late_commit;
mod libpq;
mod look_ahead;
mod messages;
mod oversized;
pub mod protocol;
pub mod route;
mod unreadable;

use super::transaction::{self, ApplyTransaction, Change, Step, TableName};
use super::{activity, continuity, failure, guard, housekeeping, order};
use crate::mesh::json;
use crate::mesh::mark::Mark;
use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::wire::{LOGICAL_MESSAGE, MARK, SCHEMA_VERSION, UNREADABLE};
use crate::pg::patch;
use crate::pg::scratch::Scratch;
use crate::rows::cache::{CHECKED, get_or_load};
use crate::rows::{RowText, decode_row};
use pgrx::pg_sys;
use protocol::{Reader, RemoteTable, RowChange};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_long};
use std::rc::Rc;

/// The columns of `pgaa.schema_change` that give a change its place among the others.
const ORDERING: [&CStr; 5] = [c"node", c"number", c"term", c"after", c"known"];

// Not pgrx's wrapper, which has another address.
unsafe extern "C-unwind" {
    fn pg_usleep(microseconds: c_long);
}

thread_local! {
    /// By the provider's number.
    static TABLES: RefCell<BTreeMap<usize, (TableName, Rc<RemoteTable>)>> = RefCell::default();
}

/// The functions that pglogical imports, each with its replacement.
fn redirections() -> impl Iterator<Item = (*const (), *const ())> {
    libpq::function_replacements()
        .into_iter()
        .chain([(pg_usleep as _, skip_apply_delay as _)])
}

/// Raises an error unless [`install`] will work. Call it once all libraries are loaded.
pub fn check_pglogical() {
    if patch::is_pglogical_loaded() {
        redirections()
            .chain([
                connect::redirection(),
                crate::sender::key_columns::redirection(),
            ])
            .for_each(|(function, _)| require_patched(patch::find_import(function).map(drop)));
    }
}

/// Call it once, before the worker's first change.
pub fn install() {
    domains::install();
    continuity::install();
    for (function, replacement) in redirections() {
        // SAFETY: each replacement has the signature of its function.
        require_patched(unsafe { patch::redirect_import(function, replacement) });
    }
}

fn require_patched(outcome: std::io::Result<()>) {
    if let Err(error) = outcome {
        pgrx::error!("pgaa's server module doesn't support this build of pglogical: {error}");
    }
}

/// Replaces `pg_usleep()` in pglogical, which sleeps only for a subscription's `apply_delay`. The mesh never sets a delay.
///
/// This avoids a defect of pglogical: it reads `apply_delay` from a buffer that is no longer pinned. Once the page has been pruned,
/// pglogical gets garbage, and stores the garbage when it alters the subscription.
extern "C-unwind" fn skip_apply_delay(_microseconds: c_long) {}

/// Returns whether the module has applied one of pglogical's messages itself.
fn consume_message(message: &[u8]) -> bool {
    let is_change = matches!(message.first(), Some(b'I' | b'U' | b'D'))
        || message.starts_with(UNREADABLE)
        || message.starts_with(LOGICAL_MESSAGE);
    if is_change && transaction::with_current(|current| current.is_duplicate) {
        return true;
    }
    if take_mark(message)
        || unreadable::consume_report(message)
        || messages::consume_message(message)
    {
        return true;
    }
    let mut reader = Reader(message);
    match (message.first(), message.strip_prefix(SCHEMA_VERSION)) {
        (_, Some(version)) => route::set_provider_version(version),
        (Some(b'B'), _) => on_begin(reader.begin().unwrap_or_default()),
        (Some(b'R'), _) => _ = on_relation(reader),
        (Some(b'I' | b'U' | b'D'), _) => {
            // SAFETY: the result is a boolean.
            return unsafe { Scratch::new(c"pgaa arrival").run(|| take_row(reader)) };
        }
        (Some(b'C'), _) => on_commit(),
        _ => {}
    }
    false
}

fn on_begin((commit_lsn, xid): (u64, u32)) {
    housekeeping::between_transactions();
    let failures = failure::count_earlier(commit_lsn);
    transaction::with_current(|current| {
        *current = ApplyTransaction {
            commit_lsn,
            xid,
            failures,
            ..ApplyTransaction::default()
        }
    });
}

fn on_commit() {
    guard::flush_batch(true);
    transaction::with_current(|current| {
        current.step = Some(Step {
            action: "COMMIT",
            table: None,
        })
    });
    late_commit::finish_transaction();
}

/// Returns whether the message was a mark.
fn take_mark(message: &[u8]) -> bool {
    let Some(mut values) = message.strip_prefix(MARK).map(Reader) else {
        return false;
    };
    let Some(mark) = values
        .value()
        .and_then(|text| Mark::parse(text.to_str().ok()?))
    else {
        pgrx::error!("the provider has sent a mark that this server module can't read");
    };
    order::receive_mark(mark, values.value().as_deref());
    true
}

fn on_relation(mut reader: Reader) -> Option<()> {
    let ((_, number), table) = (reader.header()?, reader.table()?);
    // SAFETY: both names are terminated, and the result is copied.
    let name = unsafe {
        CStr::from_ptr(pg_sys::quote_qualified_identifier(
            table.schema.as_ptr(),
            table.name.as_ptr(),
        ))
    }
    .into();
    TABLES.with_borrow_mut(|tables| tables.insert(number, (name, table.into())));
    Some(())
}

fn take_row(mut reader: Reader) -> bool {
    let known = |(kind, number)| {
        Some((
            kind,
            TABLES.with_borrow(|tables| tables.get(&number).cloned())?,
        ))
    };
    let Some((kind, (name, table))) = reader.header().and_then(known) else {
        pgrx::error!("the provider has sent a row of a table that it has not described");
    };
    // pglogical's queue commits in the middle of a transaction, unless it has begun that itself.
    if *table.schema == *c"pglogical" {
        guard::flush_batch(false);
        return false;
    }
    transaction::ensure_open();
    let mut read = || {
        reader
            .change(kind, &table)
            .unwrap_or_else(|| pgrx::error!("the provider has sent a row that is not in text"))
    };
    let is_own = *table.schema == *c"pgaa";
    let is_undo_log = is_own && *table.name == *c"undo_log";
    if !is_own || is_undo_log || *table.name == *c"late_outcome" {
        let RowChange { old, new } = read();
        let change = Change {
            table: name,
            oid: pg_sys::InvalidOid,
            is_message: false,
            old,
            new,
        };
        if is_undo_log {
            route::receive_undo_log(change);
        } else {
            route::receive_change(change);
        }
    } else if *table.name == *c"row_change" {
        route::receive_change(unwrap_message(read().new.unwrap_or_default()));
    } else {
        let is_schema_change = kind == b'I' && *table.name == *c"schema_change";
        precede_own_row(kind, name, is_schema_change.then(|| read().new).flatten());
        return false;
    }
    true
}

/// The change in a row of `pgaa.row_change`. An empty old row stands for an insert, unless the table has no columns.
pub fn unwrap_message(message: RowText) -> Change {
    let value = |name: &CStr| message.iter().find(|(it, _)| **it == *name)?.1.as_deref();
    // SAFETY: array_in() raises an error unless the text is an array, and returns a text[].
    let parse = |text: &CStr| unsafe {
        decode_row(pg_sys::OidInputFunctionCall(
            pg_sys::F_ARRAY_IN.into(),
            text.as_ptr().cast_mut(),
            pg_sys::TEXTOID,
            -1,
        ))
    };
    let (Some(table), Some(old), new) = (
        value(c"relation"),
        value(c"old_row").map(parse),
        value(c"new_row").map(parse),
    ) else {
        pgrx::error!("a replicated change has no table or no old row");
    };
    let is_insert = old.is_empty() && new.as_ref().is_some_and(|new| !new.is_empty());
    Change {
        table: table.into(),
        oid: pg_sys::InvalidOid,
        is_message: true,
        old: (!is_insert).then_some(old),
        new,
    }
}

/// Prepares for pglogical to apply a row of one of our own tables, whose trigger may change any other.
fn precede_own_row(kind: u8, table: TableName, schema_change: Option<RowText>) {
    guard::flush_batch(false);
    let action = match kind {
        b'I' => "INSERT",
        b'U' => "UPDATE",
        _ => "DELETE",
    };
    transaction::with_current(|current| {
        current.step = Some(Step {
            action,
            table: Some(table.clone()),
        });
        current.direct.clear();
    });
    if let Some(row) = schema_change {
        let ordering = row
            .iter()
            .filter(|(name, _)| ORDERING.contains(&name.as_c_str()));
        let text = |value: &Option<CString>| {
            value
                .as_ref()
                .map_or_else(json::null, |it| json::text(it.as_bytes()))
        };
        let change = json::object(ordering.map(|(name, value)| (name.as_bytes(), text(value))));
        transaction::with_current(|current| current.schema_change = Some(change));
        // Not its text, which may have a password.
        if let Some((_, Some(tag))) = row.iter().find(|(name, _)| **name == *c"tag") {
            activity::report_activity(format!("running {}", tag.to_string_lossy()));
        }
    }
    require_triggers(&table);
}

/// Without its triggers a table of ours would store a message instead of applying it.
fn require_triggers(table: &CStr) {
    let oid = route::lock_target(table);
    get_or_load(&CHECKED, oid, || {
        let function = find_own_function(c"require_objects", &[pg_sys::OIDOID])?;
        // SAFETY: the function takes an OID.
        unsafe { call_with(function, &[oid.into()]) };
        Some(())
    });
}
