//! Reads and locks the rows of a table, without the planner: no policy hides any.

use super::table::{Table, Values};
use crate::pg::scratch::Scratch;
use crate::pg::{self, OpenRelation, Relation, Row, Scan};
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
    unique: bool,
}

impl Access {
    /// `None` unless this is a B-tree of all rows, on columns that have one of the values.
    pub fn by_index(oid: pg_sys::Oid, values: &Values<'_>) -> Option<Access> {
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
        let mut keys: Vec<_> = (0..index.key_columns().len())
            .map(key)
            .collect::<Option<_>>()?;
        // A scan takes the keys of a column that the index has twice for those of its first place.
        let mut seen = std::collections::BTreeSet::new();
        keys.retain(|key| seen.insert(key.sk_attno));
        let unique = index.index().indisunique && keys.iter().all(|key| key.sk_flags == 0);
        Some(Access {
            index: oid,
            keys,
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

    /// The access that probably reads the fewest rows.
    pub fn best(table: &Table, values: &Values<'_>) -> Access {
        let indexes = table.relation.indexes();
        let usable = indexes.filter_map(|index| Access::by_index(index, values));
        usable
            .max_by_key(|access| (access.unique, access.keys.len()))
            .unwrap_or_default()
    }

    /// The first row that `accepts` takes. That function must not keep memory of PostgreSQL.
    pub fn find(mut self, table: &Table, mut accepts: impl FnMut(Row) -> bool) -> Option<TupleId> {
        let mut scratch = Scratch::new(c"pgaa row search");
        // SAFETY: registering copies the snapshot.
        let snapshot = unsafe { pg_sys::RegisterSnapshot(pg_sys::GetLatestSnapshot()) };
        // SAFETY: the keys were made for this index.
        let mut scan = unsafe { Scan::new(table.relation, snapshot, self.index, &mut self.keys) };
        let found = loop {
            match scan.next_row() {
                // SAFETY: the result is a boolean.
                Some(row) if !unsafe { scratch.run(|| accepts(row)) } => {}
                row => break row.map(Row::tuple_id),
            }
        };
        drop(scan);
        // SAFETY: the scan has ended.
        unsafe { pg_sys::UnregisterSnapshot(snapshot) };
        found
    }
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
        pgrx::check_for_interrupts!();
        if let Some(row) = lock_row(table, find()?) {
            return Some(row);
        }
    }
}
