//! The row trigger that keeps a replicated change from destroying a newer or a different row.
//!
//! In the catalog its function is PL/pgSQL that lets every change pass. Apply workers run [`keep_newer`] in its
//! place. So no database or dump refers to this library.

use crate::row::Row;
use crate::rule::{self, Age, Commit, Verdict};
use crate::worker::{self, Action};
use crate::{anomalies, commits, conflict_log, internal_trigger, routine};
use pgrx::{pg_guard, pg_sys};
use std::ptr::null_mut;

#[pg_guard]
pub unsafe extern "C-unwind" fn keep_newer(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: the kind of call is checked first. The table and its rows stay valid until this returns.
    unsafe {
        let trigger = internal_trigger::row_trigger(call);
        let (old, new) = (trigger.tg_trigtuple, trigger.tg_newtuple);
        let local = Row::new(trigger.tg_relation, old);
        let result = if pgrx::trigger_fired_by_update(trigger.tg_event) {
            allows_update(local, Row::new(trigger.tg_relation, new)).then_some(new)
        } else {
            allows_delete(local).then_some(old)
        };
        result.unwrap_or(null_mut()).into()
    }
}

fn allows_update(local: Row, remote: Row) -> bool {
    // Two rows collide on a unique value. pglogical has logged both, and the row check decides between them.
    if local.differs_in_key(remote) && worker::action() == Some(Action::Insert) {
        return false;
    }
    let age = commits::age(local.raw_xmin(), local.is_frozen());
    // pglogical knows this age too, and decides by itself.
    if let (false, Age::Exact(commit)) = (local.is_frozen(), age) {
        if commit.origin != worker::remote_commit().origin && routine::author_had(age) {
            routine::count(local, commit.origin);
            // SAFETY: this is a row trigger.
            unsafe { routine::hide_commit_times() };
        }
        return true;
    }
    conclude(
        rule::decide(age, worker::remote_commit()),
        local,
        age,
        Some(remote),
    )
}

fn allows_delete(local: Row) -> bool {
    let age = commits::age(local.raw_xmin(), local.is_frozen());
    conclude(
        decide_delete(age, worker::remote_commit()),
        local,
        age,
        None,
    )
}

/// May this commit remove a row version of this age?
pub fn decide_delete(age: Age, remote: Commit) -> Verdict {
    if !routine::author_had(age) {
        anomalies::note();
    }
    match (rule::decide(age, remote), age) {
        // A migration that rewrites a table must not bring back the rows that were deleted meanwhile.
        (Verdict::KeepLocal, Age::Exact(commit)) if commits::changed_schema(commit.at) => {
            Verdict::ApplyAndLog
        }
        (verdict, _) => verdict,
    }
}

/// Logs the conflict, if there is one. Returns whether the change is applied.
fn conclude(verdict: Verdict, local: Row, age: Age, remote: Option<Row>) -> bool {
    if verdict == Verdict::Apply {
        return true;
    }
    let Some(action) = worker::action() else {
        return true;
    };
    conflict_log::write(action, verdict, local, age, remote);
    verdict != Verdict::KeepLocal
}
