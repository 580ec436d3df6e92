//! Handles a change that this node can't write: it is recorded in full, queued for the row check, and relayed as it
//! came.

use super::conflicts;
use super::transaction::Change;
use crate::mesh::own_function::{call_with, own_function};
use crate::pg::scratch::Scratch;
use crate::pg::{self, CaughtError, OpenRelation};
use crate::rows::shape::Shape;
use crate::rows::{RowText, encode_row, merge, message};
use pgrx::pg_sys::{self, TEXTARRAYOID, TEXTOID};
use std::ffi::CString;

/// The error that the change has raised, or would raise.
pub type Reason = CaughtError;

pub fn record_refusal(change: &Change, reason: &Reason) {
    conflicts::note_refused(change, shape_of(change).as_ref(), reason);
    log_for_relay(change);
}

/// A relay passes on what a transaction has written here. This adds a change that has had another effect, or none.
pub fn log_for_relay(change: &Change) {
    // SAFETY: the values have the types of the columns, and nothing of them is kept.
    unsafe {
        Scratch::new(c"pgaa relayed change").run(|| {
            let old = encode_row(change.old.as_ref().unwrap_or(&RowText::new()));
            let name = pg::text_datum(&change.table);
            message::emit([
                Some(false.into()),
                Some(name),
                Some(old),
                change.new.as_ref().map(encode_row),
            ]);
        });
    }
}

/// Keeps a change that has found no row in a table without a key. The agent retries it.
pub fn keep_unapplied(change: &Change) {
    log_for_relay(change);
    // SAFETY: the arguments have these types, and the function returns nothing.
    unsafe {
        Scratch::new(c"pgaa unapplied change").run(|| {
            let [old, new] = [&change.old, &change.new]
                .map(|row| encode_row(row.as_ref().unwrap_or(&RowText::new())));
            let function = own_function(c"keep_unapplied", &[TEXTOID, TEXTARRAYOID, TEXTARRAYOID]);
            call_with(function, &[pg::text_datum(&change.table), old, new]);
        });
    }
}

/// Splits an update of a merged table into its increments and the rest, if it has both.
pub fn split_increments(change: &Change) -> Option<(Change, Change)> {
    let (old, new) = change.old.as_ref().zip(change.new.as_ref())?;
    merge::rules_of(change.oid).filter(|_| change.is_message && new.len() > old.len())?;
    let shape = shape_of(change)?;
    let is_key = |name: &CString| shape.key_names().any(|key| key == name.as_bytes());
    let is_counter = |name: &CString| !is_key(name) && old.iter().any(|(it, _)| it == name);
    let part = |keeps: &dyn Fn(&CString) -> bool| {
        let columns = |row: &RowText| {
            Some(
                row.iter()
                    .filter(|(name, _)| keeps(name))
                    .cloned()
                    .collect(),
            )
        };
        Change {
            old: columns(old),
            new: columns(new),
            table: change.table.clone(),
            ..*change
        }
    };
    old.iter().any(|(name, _)| is_counter(name)).then(|| {
        (
            part(&|name| is_key(name) || is_counter(name)),
            part(&|name| !is_counter(name)),
        )
    })
}

fn shape_of(change: &Change) -> Option<Shape> {
    // SAFETY: the result is Rust's own value.
    unsafe {
        Scratch::new(c"pgaa refused change").run(|| {
            let table = OpenRelation::if_exists(change.oid, pg_sys::AccessShareLock)?;
            table.is_ordinary_table().then(|| Shape::of(&table))
        })
    }
}
