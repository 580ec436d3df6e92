//! Writes a late row that has been converted to its table's present columns.

use super::write::{as_owner, write};
use crate::apply::merge::{self, Change, Merger};
use crate::apply::{conflicts, trigger};
use crate::mesh::rule::{Action, Age, Commit};
use crate::mesh::worker;
use crate::pg::{self, Call, Row};
use crate::rows::cache::{key_index, with_history};
use crate::rows::message::{RowText, decode, encode};
use crate::rows::scan::{Access, find_and_lock};
use crate::rows::search::History;
use crate::rows::send::send;
use crate::rows::shape::Shape;
use crate::rows::table::fits_partition;
use crate::rows::table::{Table, Values};
use crate::rows::{commits, internal_trigger};
use pgrx::{pg_guard, pg_sys};
use std::ffi::CString;

/// `pgaa.write_late_row(relation, old_row, new_row, not_after, is_last_try)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn write_late_row(call: Call) -> pg_sys::Datum {
    let (Some(oid), true) = (call.oid(0), pg::runs_as_superuser()) else {
        pgrx::error!("this function needs a table and a superuser");
    };
    // SAFETY: both arguments are text[] or null.
    let rows = [1, 2].map(|place| call.get(place).map(|row| unsafe { decode(row) }));
    let rest = as_owner(oid, |table| {
        let writer = LateWriter {
            table,
            not_after: call.get(3).map(|at| at.value() as i64),
            is_last_try: call.get(4).is_some_and(|it| it.value() != 0),
        };
        let [old, new] = rows.map(|row| Some(table.parse(&row?)));
        new.iter().for_each(|new| table.check_domains(new));
        match old {
            Some(old) => writer.change(&old, new.as_ref()),
            None => new.map(|new| writer.insert(&table.with_defaults(new))),
        }
    });
    call.result(rest.map(|rest| encode(&rest)))
}

/// `pgaa.read_row(relation, wanted, locks)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn read_row(call: Call) -> pg_sys::Datum {
    let [oid, wanted, locks] = [0, 1, 2].map(|place| call.value(place));
    pg::require_superuser();
    let found = as_owner((oid.value() as u32).into(), |table| {
        // SAFETY: the function is strict, and the argument is a text[].
        let wanted = table.parse(&unsafe { decode(wanted) });
        let key = key_index(table.oid()).and_then(|index| Access::by_index(index, &wanted));
        let with_age = |row: Row| (table.print(row), commits::age(row));
        match key {
            Some(key) if locks.value() == 0 => {
                let mut found = None;
                key.find(table, |row| found.replace(with_age(row)).is_none());
                found
            }
            Some(key) => find_and_lock(table, || key.clone().find(table, |_| true)).map(with_age),
            None => History::default()
                .find(table, &wanted, |_| true)
                .map(with_age),
        }
    });
    let Some((mut row, age)) = found else {
        return call.result(None);
    };
    if let Age::Exact(Commit { at, origin }) = age {
        let version = format!(
            "{{{origin},{at},{}}}",
            u8::from(commits::changed_schema(at))
        );
        row.push((CString::default(), CString::new(version).ok()));
    }
    encode(&row)
}

/// The `not_after` of a change that the caller has decided on: it replaces any row, and isn't queued.
const DECIDED: Option<i64> = Some(i64::MAX);

/// Its methods return the new row if that belongs to another partition, and else an empty one.
struct LateWriter<'a> {
    table: &'a Table<'a>,
    /// `None` for a row of the stream, whose conflicts are resolved as usual.
    not_after: Option<i64>,
    is_last_try: bool,
}

impl<'a> LateWriter<'a> {
    fn key(&self, values: &Values<'_>) -> Option<Access> {
        let index = key_index(self.table.oid()).filter(|_| self.not_after.is_none())?;
        Access::by_index(index, values)
    }

    fn find(&self, key: &Access) -> Option<Row<'a>> {
        find_and_lock(self.table, || key.clone().find(self.table, |_| true))
    }

    fn insert(&self, values: &Values<'_>) -> RowText {
        let row = self.table.form(values, None);
        if !fits_partition(self.table, row) {
            return self.table.print(row);
        }
        let local = self.key(values).and_then(|key| self.find(&key));
        if local.is_some_and(|local| self.merge(local, Change::Insert(values))) {
            return RowText::new();
        }
        if local.is_none_or(|local| wins(Some(row), local, Some(&Shape::of(local.table()).index))) {
            self.store(local, Some(row));
        }
        RowText::new()
    }

    /// `None` if the row is missing.
    fn change(&self, old: &Values<'_>, new: Option<&Values<'_>>) -> Option<RowText> {
        let (table, key) = (self.table, self.key(old));
        let local = key
            .as_ref()
            .map_or_else(|| self.find_by_values(old), |key| self.find(key));
        if local.is_none() && key.is_some() && self.is_last_try {
            let action = new.map_or(Action::Delete, |_| Action::Update);
            conflicts::note_missing(action, table.form(new.unwrap_or(old), None));
            return Some(RowText::new());
        }
        let (local, remote) = (local?, new.map(|new| table.form(new, local)));
        let change = new.map_or(Change::Delete(old), |new| Change::Update { old, new });
        if key.is_some() && self.merge(local, change) {
            return Some(RowText::new());
        }
        if key.is_some() && !wins(remote, local, None) {
            return Some(RowText::new());
        }
        let moved = remote
            .filter(|row| !fits_partition(table, *row))
            .map(|row| table.print(row));
        if let Some(stored) = self.store(Some(local), remote.filter(|_| moved.is_none())) {
            with_history(table.oid(), |history| history.add(old, stored));
        }
        Some(moved.unwrap_or_default())
    }

    /// Returns false unless the table is merged.
    fn merge(&self, local: Row, change: Change<'_, '_>) -> bool {
        let Some(rules) = merge::rules(self.table.oid()) else {
            return false;
        };
        conflicts::queue([local].into_iter());
        Merger::new(self.table, &rules, local).apply(change);
        true
    }

    fn find_by_values(&self, old: &Values<'_>) -> Option<Row<'a>> {
        // No row has this origin.
        let bound = self.not_after.map(|at| Commit {
            at,
            origin: u16::MAX,
        });
        let commit = bound.unwrap_or_else(worker::remote_commit);
        let is_older = |row: Row| {
            let age = commits::age(row);
            self.not_after == DECIDED || trigger::decide_for(Action::Delete, age, commit).applies
        };
        let find = || {
            with_history(self.table.oid(), |history| {
                history.find(self.table, old, is_older)
            })
        };
        (!old.is_empty()).then(find)?
    }

    fn store(&self, old: Option<Row>, new: Option<Row>) -> Option<Row<'a>> {
        if let Some(old) = old
            && internal_trigger::sends_changes(self.table.relation)
        {
            send(self.table, old, new);
        }
        // Nodes that had the row before the schema change may have made something else of it.
        if worker::applies_for_mesh() && self.not_after != DECIDED {
            conflicts::queue(old.into_iter().chain(new));
        }
        write(self.table, old, new)
    }
}

fn wins(remote: Option<Row>, local: Row, index: Option<&[u8]>) -> bool {
    trigger::allows(local, commits::age(local), remote, index)
}
