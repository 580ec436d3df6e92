//! Applies an update or delete of another node: by the table's key if it has one here, else by all values.

use super::merged;
use super::write::{as_owner, write};
use crate::apply::arrival::protocol::RowChange;
use crate::apply::arrival::{late, late_commit};
use crate::apply::{conflicts, merge, trigger};
use crate::mesh::rule::{Action, Commit};
use crate::mesh::worker;
use crate::pg::{self, Call, Row, RowTrigger};
use crate::rows::cache::{key_index, with_history};
use crate::rows::commits;
use crate::rows::message::{self, RowText, decode};
use crate::rows::scan::{Access, find_and_lock};
use crate::rows::table::{Table, Values};
use pgrx::{pg_guard, pg_sys};

/// The first trigger of `pgaa.row_change`. It passes a change on to the second if that has found no row.
#[pg_guard]
pub extern "C-unwind" fn receive_row_change(call: Call) -> pg_sys::Datum {
    let RowTrigger { table, row, .. } = call.row_trigger();
    if table.schema() != worker::own_schema() {
        pgrx::error!("this function is a trigger of pgaa.row_change");
    }

    let message @ [_, Some(name), Some(old), new] = [1, 2, 3, 4].map(|column| row.datum(column))
    else {
        pgrx::error!("a replicated change has no table or no old row");
    };
    // SAFETY: the table is ours, so its columns have the types of a message.
    let (old, new, quoted) =
        unsafe { (decode(old), new.map(|new| decode(new)), pg::c_string(name)) };
    let change = || {
        Some(RowChange {
            old: Some(old.clone()),
            new: new.clone(),
        })
    };
    if late::carry(quoted, change) {
        return 0.into();
    }
    conflicts::store_if_many();
    // SAFETY: the name is a text.
    let oid = unsafe { pg::lock_named(name, pg_sys::RowExclusiveLock, 0) };
    if let Some(rules) = merge::rules(oid).filter(|_| !late_commit::is_of_home()) {
        as_owner(oid, |table| {
            merged::receive(
                table,
                &rules,
                &table.parse_all(&old),
                new.as_ref().map(|new| table.parse(new)).as_ref(),
            )
        });
        return 0.into();
    }
    // For those to which this node relays.
    // SAFETY: the values come from a row of that table.
    unsafe { message::emit(message) };
    match as_owner(oid, |table| receive(table, &old, new.as_ref())) {
        true => 0.into(),
        false => row.tuple().into(),
    }
}

/// `pgaa.apply_row_change(relation, old_row, new_row, committed_at)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn apply_row_change(call: Call) -> pg_sys::Datum {
    let (Some(oid), true) = (call.oid(0), pg::runs_as_superuser()) else {
        pgrx::error!("this function needs a table and a superuser");
    };
    // No row has this origin.
    let commit = Commit {
        at: call.get(3).map_or(i64::MAX, |at| at.value() as i64),
        origin: u16::MAX,
    };
    // SAFETY: both arguments are text[] or null.
    let rows = [1, 2].map(|place| call.get(place).map(|row| unsafe { decode(row) }));
    let applied = as_owner(oid, |table| {
        match rows.map(|row| Some(table.parse(&row?))) {
            [Some(old), new] => by_values(table, &old, new.as_ref(), commit),
            [None, new] => write(table, None, new.map(|new| table.form(&new, None))).is_some(),
        }
    });
    applied.into()
}

/// Returns whether the change is settled.
fn receive(table: &Table, old: &RowText, new: Option<&RowText>) -> bool {
    let (old, new) = (table.parse_all(old), new.map(|new| table.parse(new)));
    // A merged insert, although this table is no longer merged. The row check decides.
    if old.is_empty() && table.columns().next().is_some() {
        conflicts::queue(new.iter().map(|new| table.form(new, None)));
        return true;
    }
    match key_index(table.oid()).and_then(|index| Access::by_index(index, &old)) {
        Some(key) => {
            by_key(table, &key, &old, new.as_ref());
            true
        }
        None => by_values(table, &old, new.as_ref(), worker::remote_commit()),
    }
}

/// Decides and records as for a table with a primary key, so the agents treat both alike.
fn by_key(table: &Table, key: &Access, old: &Values<'_>, new: Option<&Values<'_>>) {
    let action = new.map_or(Action::Delete, |_| Action::Update);
    let Some(local) = find_and_lock(table, || key.clone().find(table, |_| true)) else {
        return conflicts::note_missing(action, table.form(new.unwrap_or(old), None));
    };
    let remote = new.map(|new| table.form(new, Some(local)));
    let age = commits::age(local);
    // Its author has merged this table, and sent only some columns.
    if old.len() < table.columns().count() && !late_commit::is_of_home() {
        conflicts::queue([local].into_iter());
    }
    if trigger::allows(local, age, remote, None) {
        write(table, Some(local), remote);
    }
}

/// Changes one of the equal rows, but none that was written after the change.
fn by_values(table: &Table, old: &Values<'_>, new: Option<&Values<'_>>, commit: Commit) -> bool {
    let is_older = |row: Row| {
        let age = commits::age(row);
        trigger::decide_for(Action::Delete, age, commit).applies
    };
    with_history(table.oid(), |history| {
        let Some(local) = history.find(table, old, is_older) else {
            return false;
        };
        if let Some(stored) = write(
            table,
            Some(local),
            new.map(|new| table.form(new, Some(local))),
        ) {
            history.add(old, stored);
        }
        true
    })
}
