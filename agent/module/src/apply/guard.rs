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
use crate::rows::executors;
use std::collections::BTreeMap;
use std::mem::take;

/// The changes and bytes of a batch.
const BATCH_MAX: (usize, usize) = (250, 1 << 20);

/// The batch limit after a deferrable constraint has failed. It is checked after each batch, so that should be the
/// whole transaction.
const CHECKED_BATCH_MAX: (usize, usize) = (200_000, 64 << 20);

/// A refused row keeps its old value, which may make another row collide. After so many rounds, rows are checked one by one.
const ROUNDS_MAX: usize = 8;

/// The search for a conflicting row misses one that is inserted just after it, or updated during it. The next attempt finds that row.
const COLLISION_RETRIES_MAX: usize = 3;

/// The changes that violate a deferrable constraint, by their index in the batch.
type Violations = BTreeMap<usize, Reason>;

/// Writes a change, now or at the next [`flush_batch`].
pub fn write_batched(change: Change) {
    let is_batched = transaction::with_current(|current| {
        current.failures.total > 0 || !current.batch.is_empty()
    });
    if !is_batched && !failure::is_recent() {
        write_or_refuse(&change);
        return conflicts::store_if_many();
    }
    let is_full = transaction::with_current(|current| {
        let is_checked = current.failures.checks_indexes_early();
        let (changes_max, bytes_max) = if is_checked {
            CHECKED_BATCH_MAX
        } else {
            BATCH_MAX
        };
        current.batch_bytes += change.bytes();
        current.batch.push(change);
        current.batch.len() >= changes_max || current.batch_bytes >= bytes_max
    });
    if is_full {
        flush_batch(false);
    }
}

/// Writes the batch. Call it before anything else that the transaction does; `is_last` before its commit.
pub fn flush_batch(is_last: bool) {
    executors::release_all();
    let (batch, failures) = transaction::with_current(|current| {
        current.batch_bytes = 0;
        (take(&mut current.batch), current.failures)
    });
    if batch.is_empty() {
        return;
    }
    if failures.fires_triggers_early() {
        pg::set_constraints_immediate();
    }
    // An earlier check could refuse rows that a later change makes valid.
    let checks = is_last || failures.checks_indexes_early();
    if let Err(error) = attempt_batch(&batch, checks) {
        raise_unless_refused(&error);
        if !checks || !write_around_violations(&batch) {
            batch.iter().for_each(|change| write_alone(change, checks));
        }
    }
    conflicts::store_if_many();
}

/// Refuses only the changes that violate a deferrable constraint when all others are written. Returns whether it has
/// written the batch.
fn write_around_violations(batch: &[Change]) -> bool {
    let mut refused = Violations::new();
    for _ in 0..ROUNDS_MAX {
        let known = refused.len();
        let round = all_or_nothing(|| {
            let mut found = write_except(batch, &refused);
            let first = found.keys().next().copied();
            refused.append(&mut found);
            first.inspect(|index| refused[index].raise());
        });
        match round {
            Ok(()) => return true,
            Err(error) if refused.len() == known => error.raise(),
            Err(_) => failure::note_refusal(),
        }
    }
    false
}

/// Writes the batch without the changes that are `refused`, and returns the violations of the others.
fn write_except(batch: &[Change], refused: &Violations) -> Violations {
    let mut first_entries = Vec::new();
    for (index, change) in batch.iter().enumerate() {
        first_entries.push(deferred::pending_count());
        match refused.get(&index) {
            Some(reason) => refuse_change(change, reason),
            None => write_alone(change, false),
        }
    }
    let mut found = Violations::new();
    for (index, first) in first_entries.into_iter().enumerate().rev() {
        if deferred::pending_count() > first
            && let Err(error) = pg::in_subtransaction(|| deferred::check_since(first))
        {
            transaction::with_current(|current| current.step = Some(batch[index].step()));
            raise_unless_refused(&error);
            deferred::forget_since(first);
            // The increments of a refused change keep the row's old values, which another change has taken.
            found.extend((!refused.contains_key(&index)).then_some((index, error)));
        }
    }
    found
}

fn write_alone(change: &Change, checks: bool) {
    let mut retries = 0..COLLISION_RETRIES_MAX;
    while let Err(error) = attempt_batch(std::slice::from_ref(change), checks) {
        raise_unless_refused(&error);
        failure::note_refusal();
        if !retry::is_collision(&error.sqlstate()) || retries.next().is_none() {
            return refuse_change(change, &error);
        }
    }
}

fn write_or_refuse(change: &Change) {
    transaction::with_current(|current| current.step = Some(change.step()));
    match writer::write_arrived(change) {
        Outcome::Settled | Outcome::Moved(_) => {}
        Outcome::Missing => refusal::keep_unapplied(change),
        Outcome::Replaced => refusal::log_for_relay(change),
        Outcome::Collided(reason) if stops_at_collision() => reason.raise(),
        Outcome::Collided(reason) => refuse_change(change, &reason),
    }
}

/// The increments of a merged row count even if its other columns are refused: no repair could add them later.
fn refuse_change(change: &Change, reason: &Reason) {
    let rest = refusal::split_increments(change).and_then(|(increments, rest)| {
        let written = attempt_batch(&[increments], false);
        written
            .inspect_err(raise_unless_refused)
            .ok()
            .map(|()| rest)
    });
    refusal::record_refusal(rest.as_ref().unwrap_or(change), reason);
}

/// Writes all of the changes or none.
fn attempt_batch(changes: &[Change], checks: bool) -> Result<(), CaughtError> {
    let unchecked = deferred::pending_count();
    all_or_nothing(|| {
        changes.iter().for_each(write_or_refuse);
        if checks {
            deferred::check_since(unchecked);
        }
    })
}

fn all_or_nothing(work: impl FnOnce()) -> Result<(), CaughtError> {
    let (records, unchecked) = (conflicts::pending_count(), deferred::pending_count());
    let written = pg::in_subtransaction(work);
    if written.is_err() {
        conflicts::forget_since(records);
        deferred::forget_since(unchecked);
    }
    written
}

fn raise_unless_refused(error: &CaughtError) {
    let (sqlstate, failures) = (
        error.sqlstate(),
        transaction::with_current(|current| current.failures),
    );
    let stops = !failures.refuses_row(&sqlstate, error.is_raised) && !is_skipped()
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
    let commit_lsn = transaction::with_current(|current| current.commit_lsn);
    own_table::read_local_column(c"skipped_commit") == Some(commit_lsn as usize)
}
