//! Finds the row that keeps another one out of a table, before a write would fail on it.

use super::cache::{UNIQUE_INDEXES, get_or_load};
use super::{Table, executors, same_rows, scan, shape};
use crate::pg::{OpenRelation, Row};
use pgrx::pg_sys::{self, Oid};
use std::rc::Rc;

/// A unique index or an exclusion constraint that is checked for each row.
pub struct UniqueIndex {
    oid: Oid,
    is_key: bool,
    merges_rows: bool,
    /// `None` if it has an expression or a predicate.
    columns: Option<Vec<i16>>,
}

impl UniqueIndex {
    /// May two rows have different entries in it?
    fn may_differ(&self, table: &Table, one: Row, other: Row) -> bool {
        self.columns.as_ref().is_none_or(|numbers| {
            let mut columns = table.columns().filter(|it| numbers.contains(&it.number));
            columns.any(|column| column.differs(one, other))
        })
    }
}

/// May two rows differ in their key, or in another unique value?
pub fn may_differ(table: &Table, one: Row, other: Row) -> bool {
    let all =
        get_or_load(&UNIQUE_INDEXES, table.oid(), || Some(read_indexes(table))).unwrap_or_default();
    one.differs_in_key(other) || all.iter().any(|index| index.may_differ(table, one, other))
}

pub struct ConflictingRow<'a> {
    /// It is locked.
    pub row: Row<'a>,
    pub index: Vec<u8>,
    /// Was it found by the table's key?
    pub is_key: bool,
    /// Has the index the mark `@merge(rows)`?
    pub merges_rows: bool,
}

/// The row that `new` would meet. `old` is the stored row that it is to replace.
pub fn find_conflicting<'a>(
    table: &Table<'a>,
    old: Option<Row>,
    new: Row,
) -> Option<ConflictingRow<'a>> {
    let all = get_or_load(&UNIQUE_INDEXES, table.oid(), || Some(read_indexes(table)))?;
    let may_collide =
        |index: &&UniqueIndex| old.is_none_or(|old| index.may_differ(table, old, new));
    let searched: Vec<Oid> = all
        .iter()
        .filter(may_collide)
        .map(|index| index.oid)
        .collect();
    if searched.is_empty() {
        return None;
    }
    loop {
        pgrx::check_for_interrupts();
        let (oid, tuple_id) = executors::with_executor(table.relation, |it| {
            it.find_conflicting(new, old, &searched)
        })?;
        if let Some(row) = scan::lock_row(table, tuple_id) {
            let found = all.iter().find(|index| index.oid == oid)?;
            let index = OpenRelation::index(oid, pg_sys::AccessShareLock)
                .name()
                .to_bytes()
                .to_vec();
            return Some(ConflictingRow {
                row,
                index,
                is_key: found.is_key,
                merges_rows: found.merges_rows,
            });
        }
    }
}

/// The key comes first, and then those that merge rows.
fn read_indexes(table: &Table) -> Rc<[UniqueIndex]> {
    let key = shape::key_index(table.relation);
    let describe = |oid: Oid| {
        let index = OpenRelation::index(oid, pg_sys::RowExclusiveLock);
        let form = index.index();
        ((form.indisunique || form.indisexclusion) && form.indimmediate && form.indisready)
            .then_some(())?;
        let is_plain = !index.is_partial() && !index.key_columns().contains(&0);
        let is_key = key == Some(oid);
        Some(UniqueIndex {
            oid,
            is_key,
            columns: is_plain.then(|| index.key_columns().to_vec()),
            merges_rows: !is_key && key.is_some() && same_rows::is_marked(oid),
        })
    };
    let mut all: Vec<_> = table.relation.indexes().filter_map(describe).collect();
    all.sort_by_key(|index| (!index.is_key, !index.merges_rows));
    all.into()
}
