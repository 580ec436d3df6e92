//! Makes one row of two that have the same value in an index with `@merge(rows)`: see `docs/design/merge.md`.
//!
//! Every node meets both rows and keeps the lower key, so all reach the same result without asking each other.

use super::{Outcome, store, verdict};
use crate::apply::conflicts::{self, RowConflict};
use crate::apply::merge::{self, Merger};
use crate::mesh::own_function::{call_with, own_function};
use crate::mesh::rule::{Action, Verdict};
use crate::mesh::scope::Identity;
use crate::mesh::wal_message;
use crate::pg::{self, OpenRelation, Row, RowLock};
use crate::rows::same_rows::{self, Reference};
use crate::rows::scan::Access;
use crate::rows::unique::{ConflictingRow, find_conflicting};
use crate::rows::{Column, RowText, Table, Values, commits, encode_row, shape, value_in};
use pgrx::pg_sys::{self, OIDOID, Oid, TEXTARRAYOID};
use std::ffi::CString;

/// Each merge leads to a lower key. The limit only guards against keys that were used again.
const MERGES_MAX: usize = 64;

/// Merges `row` into the conflicting row. `local` is the stored row that an update would have replaced by it.
pub fn merge_rows<'a>(
    table: &'a Table<'a>,
    local: Option<Row<'a>>,
    row: Row<'a>,
    conflicting: &ConflictingRow<'a>,
) -> Outcome {
    let (kept, lost) = if conflicting.row.compare_key(row).is_lt() {
        (conflicting.row, row)
    } else {
        (row, conflicting.row)
    };
    let (columns, rules) = (key_columns(table), merge::rules_of(table.oid()));
    let key: Values = columns
        .iter()
        .map(|column| (*column, kept.datum(column.number)))
        .collect();
    let texts = |row: Row| -> Vec<_> {
        columns
            .iter()
            .filter_map(|column| column.text_in(row))
            .collect()
    };
    let (kept_key, lost_key) = (texts(kept), texts(lost));
    // A node that gets this transaction by relay merges the rows itself.
    wal_message::run_unrelayed(|| {
        conflicts::queue_rows([kept, lost].into_iter());
        match &rules {
            Some(rules) => Merger::new(table, rules, conflicting.row).absorb(row, local, &key),
            None => keep_later(table, local, row, conflicting, &key),
        }
        if !conflicting.is_key {
            move_references(table, lost, &lost_key, &kept_key);
        }
    });
    Outcome::Replaced
}

/// The later of both writes gives the other columns.
fn keep_later(
    table: &Table,
    local: Option<Row>,
    row: Row,
    conflicting: &ConflictingRow,
    key: &Values<'_>,
) {
    let age = commits::row_age(conflicting.row);
    let verdict = Verdict {
        is_recorded: true,
        ..verdict::decide_for_current(Action::Insert, age)
    };
    conflicts::note_conflict(&RowConflict {
        action: Action::Insert,
        verdict,
        local: conflicting.row,
        age,
        remote: Some(row),
        index: Some(&conflicting.index),
        collides: true,
        is_refused: false,
    });
    let merged = table.complete(
        key,
        Some(if verdict.applies {
            row
        } else {
            conflicting.row
        }),
    );
    if local.is_some() {
        store::write_row(table, local, None);
    }
    if verdict.applies || merged.differs_in_key(conflicting.row) {
        store::write_row(table, Some(conflicting.row), Some(merged));
    }
}

/// The loser's key is gone by now, so those who were referring to it have committed.
fn move_references(table: &Table, row: Row, lost: &[CString], kept: &[CString]) {
    let references = same_rows::merged_references(table.oid());
    let Some(own) = references
        .iter()
        .flat_map(|all| all.iter())
        .find(|it| it.is_own_key)
    else {
        pgrx::error!("the key of a table with @merge(rows) is unknown");
    };
    same_rows::remember_merge(own.root, row, lost, kept);
    let pairs: RowText = lost
        .iter()
        .cloned()
        .zip(kept.iter().cloned().map(Some))
        .collect();
    let function = own_function(c"move_references", &[OIDOID, TEXTARRAYOID]);
    // SAFETY: the arguments have these types, and the function returns nothing.
    Identity::outer()
        .run(|| unsafe { call_with(function, &[own.root.into(), encode_row(&pairs)]) });
    pg::next_command();
}

/// Makes a row refer to the surviving key. It keeps its merge state. If another row has its new key, both become one.
pub fn move_row<'a>(table: &'a Table<'a>, local: Row<'a>, values: &Values<'a>) {
    let moved = table.complete(values, Some(local));
    if shape::key_index(table.relation).is_some() {
        conflicts::queue_rows([moved].into_iter());
    }
    if let Some(conflicting) =
        find_conflicting(table, Some(local), moved).filter(|it| it.is_key || it.merges_rows)
    {
        merge_rows(table, Some(local), moved, &conflicting);
        return;
    }
    match merge::rules_of(table.oid()) {
        Some(rules) => Merger::new(table, &rules, local).move_to(moved),
        None => _ = store::write_row(table, Some(local), Some(moved)),
    }
}

/// Replaces the keys of merged rows in a change whose author had not merged them yet.
pub fn follow_merged_keys<'a>(
    table: &'a Table<'a>,
    old: &mut Option<Values<'a>>,
    new: &mut Option<Values<'a>>,
) {
    let Some(references) = same_rows::merged_references(table.oid()) else {
        return;
    };
    let mut is_changed = false;
    for reference in references.iter() {
        let column = |number: &i16| table.columns().find(|column| column.number == *number);
        let columns: Vec<&Column> = reference.columns.iter().filter_map(column).collect();
        let key_in = |row: &Option<Values<'a>>| -> Option<Vec<CString>> {
            columns
                .iter()
                .map(|column| column.text_of(value_in(row.as_ref()?, column)))
                .collect()
        };
        let (old_key, new_key) = (key_in(old), key_in(new));
        // An insert or a new key means another row.
        let keeps_key = |key: &Vec<CString>| {
            let row = |values: &Option<Values<'a>>| Some(table.form(values.as_ref()?, None));
            Some(key) == old_key.as_ref()
                || row(old).is_some_and(|old| row(new).is_some_and(|new| !old.differs_in_key(new)))
        };
        let new_key = new_key.filter(|key| !reference.is_own_key || keeps_key(key));
        for (row, key) in [(&mut *old, old_key), (&mut *new, new_key)] {
            if let (Some(row), Some(kept)) = (row, key.and_then(|key| present_key(reference, key)))
            {
                let names = columns.iter().map(|column| column.name.clone());
                let is_replaced = |column: &Column| reference.columns.contains(&column.number);
                row.retain(|(column, _)| {
                    !(is_replaced(column)
                        || table.is_derived(column) && table.inputs_of(column).any(is_replaced))
                });
                row.extend(table.parse(&names.zip(kept.into_iter().map(Some)).collect()));
                is_changed = true;
            }
        }
    }
    if is_changed {
        conflicts::queue_rows(
            new.iter()
                .chain(old.iter())
                .take(1)
                .map(|values| table.form(values, None)),
        );
    }
}

/// The key that the row has now, if it was merged. The row is locked, so no other worker merges it before this one commits.
fn present_key(reference: &Reference, mut key: Vec<CString>) -> Option<Vec<CString>> {
    let mut is_merged = false;
    for _ in 0..MERGES_MAX {
        if reference.leaves.iter().any(|leaf| lock_key(*leaf, &key)) {
            break;
        }
        let kept = same_rows::survivor_key(reference.root, &key);
        let Some(kept) = kept.or_else(|| survivor_of_equal(reference, &key)) else {
            break;
        };
        (key, is_merged) = (kept, true);
    }
    is_merged.then_some(key)
}

/// If a row whose key equals `key` was merged into another row, returns the key of that other row. The equal key may have a different text.
fn survivor_of_equal(reference: &Reference, key: &[CString]) -> Option<Vec<CString>> {
    with_leaf(*reference.leaves.first()?, |table| {
        let row = |key: &[CString]| table.form(&parse_key(table, key), None);
        let (lost, kept) = same_rows::similar_merge(reference.root, row(key))?;
        (!row(&lost).differs_in_key(row(key))).then_some(kept)
    })
}

/// Opens a table as a foreign key does. `None` if it is gone.
fn with_leaf<T>(table: Oid, work: impl FnOnce(&Table) -> Option<T>) -> Option<T> {
    let relation = OpenRelation::if_exists(table, pg_sys::RowShareLock)?.keep_lock();
    // SAFETY: the table is a heap, and `work` parses its values with this table's column types.
    work(
        &relation
            .is_heap()
            .then(|| unsafe { Table::new(&relation) })?,
    )
}

fn parse_key<'a>(table: &'a Table, key: &[CString]) -> Values<'a> {
    let names = key_columns(table).into_iter().map(|it| it.name.clone());
    table.parse(&names.zip(key.iter().cloned().map(Some)).collect())
}

/// Locks the row with this key as a foreign key does. Returns whether there is one.
fn lock_key(table: Oid, key: &[CString]) -> bool {
    let lock = |table: &Table| {
        let access = Access::by_key(table, &parse_key(table, key))?;
        loop {
            let tuple_id = access.clone().find(table, |_| true)?;
            // SAFETY: it is a heap.
            if unsafe { pg::lock_row(table.relation, tuple_id, RowLock::KeyShare) }.is_some() {
                return Some(());
            }
            pgrx::check_for_interrupts();
        }
    };
    with_leaf(table, lock).is_some()
}

fn key_columns<'a>(table: &'a Table) -> Vec<&'a Column> {
    let column = |number| table.columns().find(|column| column.number == number);
    shape::key_numbers(table.relation)
        .into_iter()
        .filter_map(column)
        .collect()
}
