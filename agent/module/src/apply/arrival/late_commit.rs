//! Holds the changes of a former home's transaction, so that all or none of them are applied: see `docs/design/late-commits.md`.

use crate::apply::order;
use crate::apply::transaction::{self, Change, LateCommit, Lateness};
use crate::mesh::own_function::{call_with, find_own_function, own_function};
use crate::mesh::{origins, schema_version, wal_message, worker};
use crate::pg::scratch::Scratch;
use crate::pg::text_datum;
use crate::rows::encode_row;
use crate::session::home;
use pgrx::pg_sys::{self, BOOLOID, INT8OID, OIDOID, TEXTARRAYOID, TEXTOID, TIMESTAMPTZOID};
use std::cell::Cell;
use std::ffi::CStr;

/// How long another node waits for the home to judge first. An election waits 3 s for a stream.
const HOME_FIRST_MS: i64 = 2000;

thread_local! {
    /// The classification of an origin's transactions until the next term begins, with the count of invalidations when
    /// that was read.
    static SETTLED: Cell<Option<((u16, u64), Lateness)>> = const { Cell::new(None) };
    /// Has the home failed to judge an earlier one of these late commits in time?
    static IS_HOME_SILENT: Cell<bool> = const { Cell::new(false) };
}

/// Is the current transaction late? Call it before it locks a table of users.
pub fn is_late() -> bool {
    if let Lateness::Unknown = current_lateness() {
        set_lateness(classify_commit().unwrap_or(Lateness::Ordinary));
    }
    matches!(current_lateness(), Lateness::Late(_))
}

fn current_lateness() -> Lateness {
    transaction::with_current(|current| current.lateness)
}

fn set_lateness(lateness: Lateness) {
    transaction::with_current(|current| current.lateness = lateness);
}

fn classify_commit() -> Option<Lateness> {
    let authorship = order::current_authorship().filter(|_| home::has_one_writer())?;
    let function = find_own_function(c"home_for", &[OIDOID])?;
    // The next term begins after this transaction.
    super::route::lock_target(c"pgaa.home_term");
    let origin = worker::remote_commit().origin;
    let now = (origin, schema_version::invalidation_count());
    if let Some((_, known)) = SETTLED.get().filter(|(read_at, _)| *read_at == now) {
        return Some(known);
    }
    // SAFETY: the function takes an OID, and returns one.
    let home = unsafe { call_with(function, &[u32::from(origin).into()]) };
    let settled = match home.map(|home| home.value() as u16) {
        None => Lateness::Ordinary,
        Some(home) if home == origin => Lateness::OfHome,
        Some(home) => {
            return Some(Lateness::Late(LateCommit {
                author: origins::by_number(origin)?.node.into(),
                commit_lsn: authorship.commit_lsn.cast_signed(),
                home,
                held: 0,
            }));
        }
    };
    SETTLED.set(Some((now, settled)));
    IS_HOME_SILENT.set(false);
    Some(settled)
}

/// Holds a change of a transaction that [`is_late`]. `steps` are the schema changes that it was written without.
pub fn hold_change(steps: Option<&CStr>, change: Change) {
    let Lateness::Late(mut commit) = current_lateness() else {
        return;
    };
    commit.held += 1;
    set_lateness(Lateness::Late(commit));
    let (types, arguments): (Vec<_>, Vec<_>) = [
        (INT8OID, commit.author.into()),
        (INT8OID, commit.commit_lsn.into()),
        (TIMESTAMPTZOID, worker::remote_commit().at.into()),
        (INT8OID, commit.held.into()),
        (TEXTOID, text_datum(&change.table)),
        (TEXTOID, text_datum(steps.unwrap_or_default())),
        (TEXTARRAYOID, encode_row(&change.old.unwrap_or_default())),
        (TEXTARRAYOID, encode_row(&change.new.unwrap_or_default())),
    ]
    .into_iter()
    .unzip();
    // SAFETY: the arguments have these types.
    unsafe { call_with(own_function(c"hold_change", &types), &arguments) };
}

/// A schema change can't be withdrawn. So the changes before it are applied, and those behind it aren't held.
pub fn release_held() {
    if is_late()
        && let Lateness::Late(commit) = current_lateness()
    {
        set_lateness(Lateness::Ordinary);
        apply_or_withdraw(commit, true);
    }
}

/// Call it before pglogical commits.
pub fn finish_transaction() {
    if let Lateness::Late(commit) = current_lateness() {
        // With the same rows as the home had, this node comes to the same result.
        if commit.held > 0 && commit.home != 0 && !IS_HOME_SILENT.get() {
            IS_HOME_SILENT.set(!order::await_dependant(HOME_FIRST_MS));
        }
        apply_or_withdraw(commit, false);
    }
}

fn apply_or_withdraw(commit: LateCommit, must_apply: bool) {
    let arguments: [pg_sys::Datum; 3] = [
        commit.author.into(),
        commit.commit_lsn.into(),
        must_apply.into(),
    ];
    // SAFETY: the arguments have these types, and the second function returns a boolean.
    unsafe {
        Scratch::new(c"pgaa late commit").run(|| {
            let function = own_function(c"judge_late_commit", &[INT8OID, INT8OID, BOOLOID]);
            call_with(function, &arguments);
            let messages =
                transaction::with_current(|current| std::mem::take(&mut current.held_messages));
            let is_withdrawn = || {
                let answer = call_with(
                    own_function(c"is_withdrawn", &[INT8OID, INT8OID]),
                    &arguments[..2],
                );
                answer.is_some_and(|answer| answer.value() != 0)
            };
            if !messages.is_empty() && !is_withdrawn() {
                messages
                    .iter()
                    .for_each(|(prefix, content)| wal_message::log_transactional(prefix, content));
            }
        });
    }
}
