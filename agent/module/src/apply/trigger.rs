//! The row trigger that decides between a replicated change and the row that it has found.
//!
//! In the catalog its function is PL/pgSQL that lets every change pass. Apply workers run [`keep_newer`] in its
//! place. So no database or dump refers to this library.

use super::arrival::late_commit;
use super::changes;
use super::conflicts::{self, Meeting};
use super::merge::{self, Change, Merger};
use super::order::{self, Knowledge};
use crate::mesh::rule::{self, Action, Age, Commit, Verdict};
use crate::mesh::{anomalies, worker};
use crate::pg::{Call, Row};
use crate::rows::{commits, routine};
use pgrx::{pg_guard, pg_sys};
use std::ptr::null_mut;

#[pg_guard]
pub extern "C-unwind" fn keep_newer(call: Call) -> pg_sys::Datum {
    let trigger = call.row_trigger();
    let (local, remote) = (trigger.row, trigger.new);
    let age = commits::age(local);
    // Only the triggers of our own tables are not internal.
    let applies = match trigger.is_internal {
        true => {
            let index = conflicts::take_insert(local);
            !merge(local, remote, index.is_some()) && allows(local, age, remote, index.as_deref())
        }
        false => worker::action().is_none() || decide(Action::Update, age).applies,
    };
    conflicts::store_if_many();
    if let (true, Some(_), Age::Exact(commit)) = (applies, remote, age)
        && commit.origin != worker::remote_commit().origin
    {
        // SAFETY: this is a row trigger.
        unsafe { routine::hide_commit_times() };
    }
    let result = applies.then(|| remote.unwrap_or(local).tuple());
    result.unwrap_or(null_mut()).into()
}

/// Applies the change in pglogical's place if the table is merged. It is an insert, or its author hadn't the comment yet.
fn merge(local: Row, remote: Option<Row>, is_insert: bool) -> bool {
    let Some(rules) = merge::rules(local.table().oid()) else {
        return false;
    };
    if late_commit::is_of_home()
        || is_insert && remote.is_some_and(|remote| local.differs_in_key(remote))
    {
        return false;
    }
    changes::as_owner(local.table().oid(), |table| {
        let (mut old, new) = (table.values(local), remote.map(|row| table.values(row)));
        old.retain(|(column, _)| rules.is_key(column));
        Merger::new(table, &rules, local).apply(match &new {
            Some(new) if is_insert => Change::Insert(new),
            Some(new) => Change::Update { old: &old, new },
            None => Change::Delete(&old),
        });
    });
    true
}

/// Decides on a change of a row with a key, and records a conflict. A delete has no remote row. An insert has the
/// index by which it has found the local one.
pub fn allows(local: Row, age: Age, remote: Option<Row>, index: Option<&[u8]>) -> bool {
    let action = match (remote, index) {
        (Some(_), Some(_)) => Action::Insert,
        (Some(_), None) => Action::Update,
        (None, _) => Action::Delete,
    };
    let mut verdict = decide(action, age);
    // Two rows collide on a unique value. Both are queued, and the row check decides between them.
    let mut collides = index.is_some() && remote.is_some_and(|remote| local.differs_in_key(remote));
    verdict.is_recorded |= collides;
    // The local row is of a late commit, which will be undone. The row check would spread it before that.
    if late_commit::is_of_home() && verdict.concurrent == Some(true) {
        (verdict.applies, verdict.is_queued, collides) = (true, false, false);
    }
    // A concurrent transaction may have added a row that refers to this one.
    if local.table().is_referenced() && remote.is_none_or(|remote| local.differs_in_key(remote)) {
        anomalies::note();
    }
    conflicts::note(&Meeting {
        action,
        verdict,
        local,
        age,
        remote,
        index,
        collides,
    });
    if let (Action::Update, false, Age::Exact(commit)) = (action, verdict.is_recorded, age)
        && commit.origin != worker::remote_commit().origin
    {
        conflicts::count_routine(local, commit.origin);
    }
    verdict.applies && !collides
}

pub fn decide(action: Action, age: Age) -> Verdict {
    decide_for(action, age, worker::remote_commit())
}

/// May a change of this commit replace a row version of this age?
pub fn decide_for(action: Action, age: Age, remote: Commit) -> Verdict {
    let is_current = worker::applies_for_mesh() && remote == worker::remote_commit();
    let was_seen = match age {
        Age::Exact(local) if local.origin == remote.origin => Some(true),
        Age::Exact(local) if is_current => match order::knowledge(local) {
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
    let mut verdict = rule::decide(action, age, was_seen.filter(|_| !is_rewritten), remote);
    verdict.applies |= is_rewritten;
    verdict.concurrent.take_if(|_| is_rewritten);
    if action == Action::Delete && was_seen != Some(true) && !rule::is_ancient(age, remote) {
        anomalies::note();
    }
    verdict
}
