//! Keeps a row that raises an error from stopping its transaction: see `docs/design/conflicts.md`.
//!
//! An error normally ends the worker. After one, changes are written in batches, each in a subtransaction. The changes of a
//! batch that fails are written one by one, and those that fail again are refused.

use super::refusal::{self, Reason};
use super::transaction::{self, Change};
use super::writer::{self, Outcome};
use super::{conflicts, deferred, failure, retry};
use crate::mesh::own_table;
use crate::pg::{self, CaughtError};
use std::mem::take;

const BATCH_CHANGES_MAX: usize = 250;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Writes a change, now or at the next [`flush`].
pub fn write(change: Change) {
    let is_batched = transaction::with(|current| current.failures > 0 || !current.batch.is_empty());
    if !is_batched && !failure::is_recent() {
        write_or_refuse(&change);
        return conflicts::store_if_many();
    }
    let is_full = transaction::with(|current| {
        current.batch_bytes += change.bytes();
        current.batch.push(change);
        current.batch.len() >= BATCH_CHANGES_MAX || current.batch_bytes >= BATCH_BYTES_MAX
    });
    if is_full {
        flush(false);
    }
}

/// Writes the batch. Call it before anything else that the transaction does; `is_last` before its commit.
pub fn flush(is_last: bool) {
    let (batch, failures) = transaction::with(|current| {
        current.batch_bytes = 0;
        (take(&mut current.batch), current.failures)
    });
    if batch.is_empty() {
        return;
    }
    // An earlier check could refuse rows that a later change makes valid.
    let checks = is_last || failures >= retry::CHECKS_EARLY_FROM;
    if failures >= retry::CHECKS_EARLY_FROM {
        pg::set_constraints_immediate();
    }
    if let Err(error) = attempt(&batch, checks) {
        raise_unless_refused(&error, failures);
        for change in &batch {
            write_alone(change, checks, failures);
        }
    }
    conflicts::store_if_many();
}

fn write_alone(change: &Change, checks: bool, failures: u32) {
    if let Err(error) = attempt(std::slice::from_ref(change), checks) {
        raise_unless_refused(&error, failures);
        failure::note_refusal();
        refuse(change, &error);
    }
}

fn write_or_refuse(change: &Change) {
    transaction::with(|current| current.step = Some(change.step()));
    match writer::write_arrived(change) {
        Outcome::Settled | Outcome::Moved(_) => {}
        Outcome::Missing => refusal::keep_unapplied(change),
        Outcome::Replaced => refusal::relay(change),
        Outcome::Collided(reason) if stops_at_collision() => reason.raise(),
        Outcome::Collided(reason) => refuse(change, &reason),
    }
}

/// The increments of a merged row count even if its other columns are refused: no repair could add them later.
fn refuse(change: &Change, reason: &Reason) {
    let rest = refusal::split_increments(change).and_then(|(increments, rest)| {
        let written = attempt(&[increments], false);
        let failures = transaction::with(|current| current.failures);
        written
            .inspect_err(|error| raise_unless_refused(error, failures))
            .ok()
            .map(|()| rest)
    });
    refusal::record(rest.as_ref().unwrap_or(change), reason);
}

/// Writes all of the changes or none.
fn attempt(changes: &[Change], checks: bool) -> Result<(), CaughtError> {
    let (records, unchecked) = (conflicts::count(), deferred::count());
    let written = pg::in_subtransaction(|| {
        changes.iter().for_each(write_or_refuse);
        if checks {
            deferred::check_since(unchecked);
        }
    });
    if written.is_err() {
        conflicts::forget_since(records);
        deferred::forget_since(unchecked);
    }
    written
}

fn raise_unless_refused(error: &CaughtError, failures: u32) {
    let sqlstate = error.sqlstate();
    let stops = !retry::refuses_row(&sqlstate, failures) && !is_skipped()
        || retry::is_collision(&sqlstate) && stops_at_collision();
    if stops {
        error.raise();
    }
}

/// With `cluster.conflict_resolution = "error"` a person decides.
fn stops_at_collision() -> bool {
    own_table::is_on(c"stops_at_collision") && !is_skipped()
}

/// Has `conflict skip-transaction` named this transaction?
fn is_skipped() -> bool {
    let commit_lsn = transaction::with(|current| current.commit_lsn);
    own_table::local(c"skipped_commit") == Some(commit_lsn as usize)
}
