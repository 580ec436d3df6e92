//! Reads and locks the rows of a table, without the planner: no policy hides any.

use super::table::{Table, Values};
use crate::row::Row;
use crate::scratch::Scratch;
use pgrx::pg_sys;

/// Where a row is: block and offset.
pub type Place = (u32, u16);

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
        // SAFETY: the index's arrays have an entry for each key column, and are read while it is open.
        unsafe {
            let index = pg_sys::index_open(oid, pg_sys::AccessShareLock as i32);
            let form = &*(*index).rd_index;
            let whole = pg_sys::heap_attisnull(
                (*index).rd_indextuple,
                pg_sys::Anum_pg_index_indpred as i32,
                std::ptr::null_mut(),
            );
            let usable =
                whole && form.indisvalid && (*(*index).rd_rel).relam == pg_sys::BTREE_AM_OID;
            let key = |place: usize| {
                let number = *form.indkey.values.as_ptr().add(place);
                let (_, value) = values
                    .iter()
                    .find(|(column, _)| usable && column.number == number)?;
                let operand = *(*index).rd_opcintype.add(place);
                let operator = pg_sys::get_opfamily_member(
                    *(*index).rd_opfamily.add(place),
                    operand,
                    operand,
                    EQUAL as i16,
                );
                let flags = value.map_or(pg_sys::SK_ISNULL | pg_sys::SK_SEARCHNULL, |_| 0);
                let mut key = pg_sys::ScanKeyData::default();
                pg_sys::ScanKeyEntryInitialize(
                    &mut key,
                    flags as i32,
                    number,
                    EQUAL,
                    pg_sys::InvalidOid,
                    *(*index).rd_indcollation.add(place),
                    pg_sys::get_opcode(operator),
                    value.unwrap_or(0.into()),
                );
                Some(key)
            };
            let keys: Option<Vec<_>> = (0..form.indnkeyatts as usize).map(key).collect();
            let unique = form.indisunique;
            pg_sys::index_close(index, pg_sys::NoLock as i32);
            let mut keys = keys?;
            // A scan takes the keys of a column that the index has twice for those of its first place.
            let mut seen = std::collections::BTreeSet::new();
            keys.retain(|key| seen.insert(key.sk_attno));
            let unique = unique && keys.iter().all(|key| key.sk_flags == 0);
            Some(Access {
                index: oid,
                keys,
                unique,
            })
        }
    }

    /// The access that probably reads the fewest rows.
    pub fn best(table: &Table, values: &Values<'_>) -> Access {
        // SAFETY: the result is a list of OIDs, or null.
        let indexes: Vec<_> = unsafe {
            let list = pg_sys::RelationGetIndexList(table.relation).as_ref();
            let cells =
                list.map(|list| std::slice::from_raw_parts(list.elements, list.length as usize));
            cells
                .into_iter()
                .flatten()
                .map(|cell| cell.oid_value)
                .collect()
        };
        let usable = indexes
            .into_iter()
            .filter_map(|index| Access::by_index(index, values));
        usable
            .max_by_key(|access| (access.unique, access.keys.len()))
            .unwrap_or_default()
    }

    /// The first row that `accepts` takes. That function must not keep the row, or memory of PostgreSQL.
    pub fn find(mut self, table: &Table, mut accepts: impl FnMut(Row) -> bool) -> Option<Place> {
        let mut scratch = Scratch::new(c"pgaa row search");
        // SAFETY: each tuple is used before the next is fetched.
        unsafe {
            let snapshot = pg_sys::RegisterSnapshot(pg_sys::GetLatestSnapshot());
            let count = self.keys.len() as i32;
            let keys = if count > 0 {
                self.keys.as_mut_ptr()
            } else {
                std::ptr::null_mut()
            };
            let scan = pg_sys::systable_beginscan(
                table.relation,
                self.index,
                count > 0,
                snapshot,
                count,
                keys,
            );
            let found = std::iter::from_fn(|| pg_sys::systable_getnext(scan).as_mut())
                .map(|tuple| Row::new(table.relation, tuple))
                .find(|row| scratch.run(|| accepts(*row)))
                .map(Row::place);
            pg_sys::systable_endscan(scan);
            pg_sys::UnregisterSnapshot(snapshot);
            found
        }
    }
}

/// A copy of the row at this place, locked. `None` if it was updated or deleted.
pub fn lock(table: &Table, place: Place) -> Option<Row> {
    // SAFETY: the table is open.
    unsafe { lock_row(table.relation, place) }
}

/// # Safety
///
/// The table must be open.
pub unsafe fn lock_row(table: pg_sys::Relation, (block, offset): Place) -> Option<Row> {
    let mut tuple = pg_sys::HeapTupleData::default();
    pgrx::itemptr::item_pointer_set_all(&mut tuple.t_self, block, offset);
    let (mut fetched, mut locked) = (0, 0);
    // SAFETY: the table is a heap. The first pin keeps vacuum from removing the tuple until it is copied.
    unsafe {
        if !pg_sys::heap_fetch(
            table,
            &raw mut pg_sys::SnapshotSelfData,
            &mut tuple,
            &mut fetched,
            false,
        ) {
            return None;
        }
        let result = pg_sys::heap_lock_tuple(
            table,
            &mut tuple,
            pg_sys::GetCurrentCommandId(true),
            pg_sys::LockTupleMode::LockTupleExclusive,
            pg_sys::LockWaitPolicy::LockWaitBlock,
            false,
            &mut locked,
            &mut pg_sys::TM_FailureData::default(),
        );
        let row = (result == pg_sys::TM_Result::TM_Ok)
            .then(|| Row::new(table, pg_sys::heap_copytuple(&mut tuple)));
        pg_sys::ReleaseBuffer(locked);
        pg_sys::ReleaseBuffer(fetched);
        row
    }
}

/// Searches until the row that is found can be locked.
pub fn find_and_lock(table: &Table, mut find: impl FnMut() -> Option<Place>) -> Option<Row> {
    loop {
        pgrx::check_for_interrupts!();
        if let Some(row) = lock(table, find()?) {
            return Some(row);
        }
    }
}
