//! Reads and locks the rows of a table, without the planner: no policy hides any.

use super::table::{Table, Values};
use crate::pg::scratch::Scratch;
use crate::pg::{self, OpenRelation, Relation, Row, Scan, index};
use pgrx::pg_sys;

/// Where a row is: block and offset.
pub type TupleId = (u32, u16);

/// `BTEqualStrategyNumber`
const EQUAL: u16 = 3;

/// An index, and the condition for the rows with certain values. The default reads the whole table.
#[derive(Default, Clone)]
pub struct Access {
    index: pg_sys::Oid,
    keys: Vec<pg_sys::ScanKeyData>,
    has_all_columns: bool,
    unique: bool,
}

impl Access {
    /// `None` unless this is a B-tree of all rows, on columns that have one of the values.
    pub fn by_index(oid: pg_sys::Oid, values: &Values<'_>) -> Option<Access> {
        Access::by_prefix(oid, values).filter(|access| access.has_all_columns)
    }

    /// The same, but only the first column needs a value.
    fn by_prefix(oid: pg_sys::Oid, values: &Values<'_>) -> Option<Access> {
        let index = OpenRelation::index(oid, pg_sys::AccessShareLock).keep_lock();
        let whole = !index.is_partial();
        let usable =
            whole && index.index().indisvalid && index.class().relam == pg_sys::BTREE_AM_OID;
        let key = |position: usize| {
            let number = index.key_columns()[position];
            let (_, value) = values
                .iter()
                .find(|(column, _)| usable && column.number == number)?;
            Some(equality_key(&index, position, *value))
        };
        let mut keys: Vec<_> = (0..index.key_columns().len()).map_while(key).collect();
        let has_all_columns = keys.len() == index.key_columns().len();
        // A scan takes the keys of a column that the index has twice for those of its first place.
        let mut seen = std::collections::BTreeSet::new();
        keys.retain(|key| seen.insert(key.sk_attno));
        let unique = has_all_columns
            && index.index().indisunique
            && keys.iter().all(|key| key.sk_flags == 0);
        (!keys.is_empty()).then_some(Access {
            index: oid,
            keys,
            has_all_columns,
            unique,
        })
    }

    /// Finds rows by the table's key. `None` if it has none, or a value is missing.
    pub fn by_key(table: &Table, values: &Values<'_>) -> Option<Access> {
        let attempt =
            || super::shape::key_index(table.relation).map(|index| Access::by_index(index, values));
        // Locking the index may reveal that REINDEX CONCURRENTLY has replaced it.
        attempt()?.or_else(|| attempt()?)
    }

    /// The ways to the rows with these values, at least one. A unique index needs no alternative.
    pub fn candidates(table: &Table, values: &Values<'_>) -> Vec<Access> {
        let indexes = table.relation.indexes();
        let usable: Vec<_> = indexes
            .filter_map(|index| Access::by_prefix(index, values))
            .collect();
        match usable.iter().find(|access| access.unique) {
            None if !usable.is_empty() => usable,
            unique => vec![unique.cloned().unwrap_or_default()],
        }
    }

    /// See [`index::dirty_versions`]. `self` must have come from [`Access::by_index`] or [`Access::by_key`].
    pub fn dirty_versions(mut self, table: &Table) -> Vec<pg_sys::ItemPointerData> {
        let index = OpenRelation::index(self.index, pg_sys::AccessShareLock);
        for key in &mut self.keys {
            key.sk_attno = index
                .key_columns()
                .iter()
                .take_while(|it| **it != key.sk_attno)
                .count() as i16
                + 1;
        }
        // SAFETY: the keys were made for the index, and now have its column numbers.
        unsafe { index::dirty_versions(table.relation, &index, &mut self.keys) }
    }

    /// See [`find_by_any`].
    pub fn find(self, table: &Table, accepts: impl FnMut(Row) -> bool) -> Option<TupleId> {
        find_by_any(&mut [self], table, accepts)
    }
}

/// The first row that `accepts` takes. That function must not keep memory of PostgreSQL, and each access must lead to all such rows.
///
/// The scans take turns, so the one that is most selective for these very values ends the search, whatever the statistics say.
pub fn find_by_any(
    accesses: &mut [Access],
    table: &Table,
    mut accepts: impl FnMut(Row) -> bool,
) -> Option<TupleId> {
    let mut scratch = Scratch::new(c"pgaa row search");
    // SAFETY: registering copies the snapshot.
    let snapshot = unsafe { pg_sys::RegisterSnapshot(pg_sys::GetLatestSnapshot()) };
    // SAFETY: the keys were made for their index.
    let mut unopened = accesses
        .iter_mut()
        .map(|it| unsafe { Scan::new(table.relation, snapshot, it.index, &mut it.keys) });
    let mut waiting = std::collections::VecDeque::new();
    let found = loop {
        let Some(mut scan) = unopened.next().or_else(|| waiting.pop_front()) else {
            break None;
        };
        match scan.next_row() {
            // SAFETY: the result is a boolean.
            Some(row) if !unsafe { scratch.run(|| accepts(row)) } => {}
            row => break row.map(Row::tuple_id),
        }
        waiting.push_back(scan);
    };
    drop(waiting);
    // SAFETY: the scans have ended.
    unsafe { pg_sys::UnregisterSnapshot(snapshot) };
    found
}

/// The condition that a key column of a B-tree has this value.
pub fn equality_key(
    index: &Relation,
    position: usize,
    value: Option<pg_sys::Datum>,
) -> pg_sys::ScanKeyData {
    let number = index.key_columns()[position];
    let flags = value.map_or(pg_sys::SK_ISNULL | pg_sys::SK_SEARCHNULL, |_| 0);
    let mut key = pg_sys::ScanKeyData::default();
    // SAFETY: the index's arrays have an entry for each key column.
    unsafe {
        pg_sys::ScanKeyEntryInitialize(
            &mut key,
            flags as i32,
            number,
            EQUAL,
            pg_sys::InvalidOid,
            *(*index.as_ptr()).rd_indcollation.add(position),
            equality_function(index, position),
            value.unwrap_or(0.into()),
        );
    }
    key
}

/// The function of that condition.
pub fn equality_function(index: &Relation, position: usize) -> pg_sys::Oid {
    // SAFETY: the index's arrays have an entry for each key column.
    unsafe {
        let family = *(*index.as_ptr()).rd_opfamily.add(position);
        let operand = *(*index.as_ptr()).rd_opcintype.add(position);
        let operator = pg_sys::get_opfamily_member(family, operand, operand, EQUAL as i16);
        pg_sys::get_opcode(operator)
    }
}

/// A copy of the row at this place, locked. `None` if it was updated or deleted.
pub fn lock_row<'a>(table: &Table<'a>, tuple_id: TupleId) -> Option<Row<'a>> {
    // SAFETY: a `Table` is a heap.
    unsafe { pg::lock_row(table.relation, tuple_id, pg::RowLock::NoKeyUpdate) }
}

/// Searches until the row that is found can be locked.
pub fn find_and_lock<'a>(
    table: &Table<'a>,
    mut find: impl FnMut() -> Option<TupleId>,
) -> Option<Row<'a>> {
    loop {
        pgrx::check_for_interrupts();
        if let Some(row) = lock_row(table, find()?) {
            return Some(row);
        }
    }
}
