//! Decides between a replicated change and the row that it has found. `mesh/rule.rs` has the rule.

use crate::apply::conflicts::{self, RowConflict};
use crate::apply::order::{self, Knowledge};
use crate::apply::transaction;
use crate::locks;
use crate::mesh::rule::{self, Action, Age, Commit, Verdict};
use crate::mesh::{anomalies, worker};
use crate::pg::{Call, Row};
use crate::rows::{Table, commits, local_writes, unique};
use pgrx::{pg_guard, pg_sys};
use std::ptr::null_mut;

/// `pgaa.keep_newer_v1()`: keeps pglogical from replacing a newer row in one of our own tables.
#[pg_guard]
pub extern "C-unwind" fn keep_newer(call: Call) -> pg_sys::Datum {
    let trigger = call.row_trigger();
    // SAFETY: the function takes no argument, and returns an integer.
    let depth = unsafe { pgrx::direct_function_call::<i32>(pg_sys::pg_trigger_depth, &[]) };
    // Our functions change these tables too, from within other triggers and before the commit.
    let arrives = transaction::with_current(|current| {
        current.step.as_ref().and_then(|step| step.table.clone())
    });
    let is_replicated = !trigger.is_internal
        && depth == Some(1)
        && arrives.is_some_and(|name| name.to_bytes().starts_with(b"pgaa."));
    let applies =
        !is_replicated || decide_for_current(Action::Update, commits::row_age(trigger.row)).applies;
    let result = applies.then(|| trigger.new.unwrap_or(trigger.row).tuple());
    result.unwrap_or(null_mut()).into()
}

/// Decides on a change of a row with a key, and records a conflict. A delete has no remote row. An insert has the
/// index by which it has found the local one.
pub fn resolve_and_record(local: Row, remote: Option<Row>, index: Option<&[u8]>) -> bool {
    let age = age_against_remote(local);
    let action = match (remote, index) {
        (Some(_), Some(_)) => Action::Insert,
        (Some(_), None) => Action::Update,
        (None, _) => Action::Delete,
    };
    let mut verdict = decide_for_current(action, age);
    // Two rows collide on a unique value. Both are queued, and the row check decides between them.
    let collides = index.is_some() && remote.is_some_and(|remote| local.differs_in_key(remote));
    verdict.is_recorded |= collides;
    verdict.is_queued |= !verdict.applies && remote.is_some_and(|lost| may_outlive(lost, local));
    if verdict.concurrent == Some(true) && !collides {
        locks::conflicts::note_conflict(local.table());
    }
    if local.table().is_referenced() && remote.is_none_or(|remote| local.differs_in_key(remote)) {
        local_writes::note_removal(local.table().oid());
    }
    conflicts::note_conflict(&RowConflict {
        action,
        verdict,
        local,
        age,
        remote,
        index,
        collides,
        is_refused: collides,
    });
    if let (Action::Update, false, Age::Exact(commit)) = (action, verdict.is_recorded, age)
        && commit.origin != worker::remote_commit().origin
    {
        conflicts::count_routine(local, commit.origin);
    }
    verdict.applies && !collides
}

/// May an effect of an update that has lost stay on its author? The winner may have omitted a large value, or have another key.
/// And the loser's unique values may have got referring rows.
fn may_outlive(lost: Row, winner: Row) -> bool {
    // SAFETY: both are rows of the table, which the writer has found to be a heap.
    winner.has_external_values()
        || unique::may_differ(&unsafe { Table::new(winner.table()) }, lost, winner)
}

/// A row that vacuum has frozen since the remote commit keeps its age: this may be the last copy of a newer version.
fn age_against_remote(local: Row) -> Age {
    match commits::row_age(local) {
        Age::NotAfter(at) if at > worker::remote_commit().at => {
            commits::before_freeze(local).map_or(Age::NotAfter(at), Age::Exact)
        }
        age => age,
    }
}

pub fn decide_for_current(action: Action, age: Age) -> Verdict {
    decide_for(action, age, worker::remote_commit())
}

/// May a change of this commit replace a row version of this age?
pub fn decide_for(action: Action, age: Age, remote: Commit) -> Verdict {
    let is_current = worker::applies_for_mesh() && remote == worker::remote_commit();
    let was_seen = match age {
        Age::Exact(local) if local.origin == remote.origin => Some(true),
        Age::Exact(local) if is_current => match order::author_knowledge(local) {
            Knowledge::Seen => Some(true),
            Knowledge::Unseen => Some(false),
            Knowledge::Unknown => None,
        },
        Age::Exact(_) | Age::NotAfter(_) | Age::Unknown => None,
    };
    // A migration that rewrites a table hides when its rows were written. That must not defeat a late change.
    let is_rewritten = was_seen != Some(true)
        && !rule::is_ancient(age, remote)
        && matches!(age, Age::Exact(commit) if commits::changed_schema(commit.at));
    let mut verdict =
        rule::resolve_conflict(action, age, was_seen.filter(|_| !is_rewritten), remote);
    verdict.applies |= is_rewritten;
    verdict.concurrent.take_if(|_| is_rewritten);
    if action == Action::Delete && was_seen != Some(true) && !rule::is_ancient(age, remote) {
        anomalies::count_one();
    }
    verdict
}
