//! Rows of open tables, and scans that read them without the planner.

use super::Relation;
use pgrx::pg_sys::{self, Datum, Oid, ScanKeyData};
use std::ptr::null_mut;

/// A row of an open table. It can't outlive the table, or the trigger call or scan that has produced it.
///
/// A copied or formed row lies in the current memory context, which the lifetime doesn't track: see `Scratch::run`.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    table: &'a Relation,
    tuple: pg_sys::HeapTuple,
}

impl<'a> Row<'a> {
    /// # Safety
    ///
    /// `tuple` must be a row of `table`, and stay valid while the result is used.
    pub unsafe fn new(table: &'a Relation, tuple: pg_sys::HeapTuple) -> Row<'a> {
        Row { table, tuple }
    }

    pub fn table(self) -> &'a Relation {
        self.table
    }

    pub fn tuple(self) -> pg_sys::HeapTuple {
        self.tuple
    }

    fn header(self) -> &'a pg_sys::HeapTupleHeaderData {
        // SAFETY: the tuple is valid.
        unsafe { &*(*self.tuple).t_data }
    }

    /// The transaction that wrote it, also if it is frozen.
    pub fn raw_xmin(self) -> u32 {
        // SAFETY: both variants of the union are plain integers.
        unsafe { self.header().t_choice.t_heap.t_xmin.into() }
    }

    /// Has the current transaction written it?
    pub fn is_own(self) -> bool {
        // SAFETY: reads the state of this process.
        !self.is_frozen()
            && unsafe { pg_sys::TransactionIdIsCurrentTransactionId(self.raw_xmin().into()) }
    }

    /// Is it the result of an update?
    pub fn is_updated(self) -> bool {
        u32::from(self.header().t_infomask) & pg_sys::HEAP_UPDATED != 0
    }

    /// Is one of its values stored out of line? An update that leaves such a value alone doesn't send it.
    pub fn has_external_values(self) -> bool {
        u32::from(self.header().t_infomask) & pg_sys::HEAP_HASEXTERNAL != 0
    }

    pub fn is_frozen(self) -> bool {
        u32::from(self.header().t_infomask) & pg_sys::HEAP_XMIN_FROZEN == pg_sys::HEAP_XMIN_FROZEN
    }

    /// Block and offset of a stored row.
    pub fn tuple_id(self) -> (u32, u16) {
        // SAFETY: the tuple is valid.
        pgrx::itemptr::item_pointer_get_both(unsafe { (*self.tuple).t_self })
    }

    /// The values of all columns, also of dropped ones. Reading each with [`Row::datum`] can take quadratic time.
    pub fn datums(self) -> Vec<Option<Datum>> {
        let count = self.table.column_count();
        let (mut values, mut nulls) = (vec![Datum::null(); count], vec![true; count]);
        let descriptor = self.table.descriptor();
        // SAFETY: both vectors have room for all columns.
        unsafe {
            pg_sys::heap_deform_tuple(
                self.tuple,
                descriptor,
                values.as_mut_ptr(),
                nulls.as_mut_ptr(),
            )
        };
        let all = values.into_iter().zip(nulls);
        all.map(|(value, is_null)| (!is_null).then_some(value))
            .collect()
    }

    /// The tuple's bytes, with the values that are stored out of line.
    pub fn flatten(self) -> Vec<u8> {
        // SAFETY: the tuple is one of the table, and has this length.
        unsafe {
            let flat = &*pg_sys::toast_flatten_tuple(self.tuple, self.table.descriptor());
            std::slice::from_raw_parts(flat.t_data.cast(), flat.t_len as usize).to_vec()
        }
    }

    /// Works on a row from [`Row::flatten`].
    ///
    /// # Safety
    ///
    /// Each of its values that is not null must have the type of this table's column.
    pub unsafe fn with_flat<T>(table: &Relation, bytes: &[u8], work: impl FnOnce(Row) -> T) -> T {
        let mut aligned = vec![0_u64; bytes.len().div_ceil(8)];
        // SAFETY: the copy has room for the tuple, and outlives the row.
        unsafe {
            let start = aligned.as_mut_ptr().cast::<u8>();
            start.copy_from(bytes.as_ptr(), bytes.len());
            let mut tuple = pg_sys::HeapTupleData {
                t_len: bytes.len() as u32,
                t_data: start.cast(),
                t_tableOid: table.oid(),
                ..Default::default()
            };
            work(Row::new(table, &raw mut tuple))
        }
    }

    /// Does the column only point into the TOAST table? In a decoded row that means an unchanged value, which can't be read.
    pub fn is_on_disk(self, column: i16) -> bool {
        let is_varlena = |it: &pg_sys::FormData_pg_attribute| it.attlen == -1;
        let has_header = self
            .table
            .columns()
            .get(column as usize - 1)
            .is_some_and(is_varlena);
        // SAFETY: such a value begins with its header, and an external one has its tag in the second byte.
        self.datum(column)
            .filter(|_| has_header)
            .is_some_and(|it| unsafe {
                pg_sys::VARATT_IS_1B_E!(it.cast_mut_ptr::<pg_sys::varlena>())
                    && u32::from(*it.cast_mut_ptr::<u8>().add(1))
                        == pg_sys::vartag_external::VARTAG_ONDISK
            })
    }

    /// A column's text, by this session's settings. `None` for null.
    pub fn text_of(self, column: i16) -> Option<Vec<u8>> {
        let value = self.datum(column)?;
        let type_oid = self.table.columns().get(column as usize - 1)?.atttypid;
        let (mut function, mut is_varlena) = (Oid::INVALID, false);
        // SAFETY: the function is that of the column's type.
        unsafe {
            pg_sys::getTypeOutputInfo(type_oid, &raw mut function, &raw mut is_varlena);
            let text = pg_sys::OidOutputFunctionCall(function, value);
            let bytes = super::copy_bytes(text);
            pg_sys::pfree(text.cast());
            Some(bytes)
        }
    }

    /// The hash that equal values of a column share. `None` for null, and for a type without a hash function.
    pub fn hash_of(self, column: i16) -> Option<u64> {
        let (value, all) = (self.datum(column)?, self.table.columns());
        let column = all.get(column as usize - 1)?;
        let wanted = pg_sys::TYPECACHE_HASH_EXTENDED_PROC as i32;
        // SAFETY: the function is that of the column's type, and gets a value of it and a seed.
        unsafe {
            let cached = pg_sys::lookup_type_cache(pg_sys::getBaseType(column.atttypid), wanted);
            let function = Some((*cached).hash_extended_proc).filter(|it| *it != Oid::INVALID)?;
            let hash = pg_sys::OidFunctionCall2Coll(function, column.attcollation, value, 0.into());
            Some(hash.value() as u64)
        }
    }

    /// `None` unless the column has a `bytea`.
    pub fn bytes(self, column: i16) -> Option<&'a [u8]> {
        let value = self.datum(column)?;
        let type_oid = self.table.columns().get(column as usize - 1)?.atttypid;
        (type_oid == pg_sys::BYTEAOID).then_some(())?;
        // SAFETY: the value has this type.
        unsafe { pgrx::FromDatum::from_datum(value, false) }
    }

    /// `None` for null, and if the table has no such column.
    pub fn datum(self, column: i16) -> Option<Datum> {
        // pgrx's heap_getattr() calls heap_datum_check(), which earlier minor versions lack. That function checks only composite values.
        unsafe extern "C-unwind" {
            fn heap_attisnull(row: pg_sys::HeapTuple, column: i32, all: pg_sys::TupleDesc) -> bool;
            fn nocachegetattr(row: pg_sys::HeapTuple, column: i32, all: pg_sys::TupleDesc)
            -> Datum;
            fn getmissingattr(all: pg_sys::TupleDesc, column: i32, is_null: &mut bool) -> Datum;
        }
        let number = usize::try_from(column).ok()?;
        (1..=self.table.column_count())
            .contains(&number)
            .then_some(())?;
        let stored = u32::from(self.header().t_infomask2) & pg_sys::HEAP_NATTS_MASK;
        let (column, all) = (column.into(), self.table.descriptor());
        // SAFETY: the table has this column. The row is only read if it has a value there.
        unsafe {
            if number > stored as usize {
                let mut is_null = true;
                let value = getmissingattr(all, column, &mut is_null);
                return (!is_null).then_some(value);
            }
            (!heap_attisnull(self.tuple, column, all))
                .then(|| nocachegetattr(self.tuple, column, all))
        }
    }
}

/// A scan of a table. No policy hides a row from it.
pub struct Scan<'a> {
    table: &'a Relation,
    scan: pg_sys::SysScanDesc,
}

impl<'a> Scan<'a> {
    /// Reads the rows that match the keys through the index, or without keys the whole table.
    ///
    /// # Safety
    ///
    /// The keys must fit the index. The snapshot must outlive the scan; null stands for the catalog's.
    pub unsafe fn new(
        table: &'a Relation,
        snapshot: pg_sys::Snapshot,
        index: Oid,
        keys: &'a mut [ScanKeyData],
    ) -> Scan<'a> {
        let count = keys.len() as i32;
        let keys = if count > 0 {
            keys.as_mut_ptr()
        } else {
            null_mut()
        };
        // SAFETY: the caller's promise.
        let scan = unsafe {
            pg_sys::systable_beginscan(table.as_ptr(), index, count > 0, snapshot, count, keys)
        };
        Scan { table, scan }
    }

    /// Reads all rows that the catalog's snapshot sees.
    pub fn all(table: &'a Relation) -> Scan<'a> {
        // SAFETY: the scan has no keys, and registers its own snapshot.
        unsafe { Scan::new(table, null_mut(), Oid::INVALID, &mut []) }
    }

    /// Reads all rows that are committed now, and those of the current transaction.
    pub fn latest(table: &'a Relation) -> Scan<'a> {
        // SAFETY: the scan has no keys, and this snapshot is static.
        unsafe {
            Scan::new(
                table,
                &raw mut pg_sys::SnapshotSelfData,
                Oid::INVALID,
                &mut [],
            )
        }
    }

    pub fn next_row(&mut self) -> Option<Row<'_>> {
        // SAFETY: the tuple is valid until the next call.
        unsafe {
            Some(Row::new(
                self.table,
                pg_sys::systable_getnext(self.scan).as_mut()?,
            ))
        }
    }
}

impl Drop for Scan<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // SAFETY: the scan is open.
            unsafe { pg_sys::systable_endscan(self.scan) }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum RowLock {
    /// As the check of a foreign key takes it.
    KeyShare = pg_sys::LockTupleMode::LockTupleKeyShare,
    /// A delete or a change of the key takes a stronger lock by itself.
    NoKeyUpdate = pg_sys::LockTupleMode::LockTupleNoKeyExclusive,
}

/// A copy of the row at this block and offset, locked. `None` if it was updated or deleted.
///
/// # Safety
///
/// The table must be a heap.
pub unsafe fn lock_row(
    relation: &Relation,
    (block, offset): (u32, u16),
    lock: RowLock,
) -> Option<Row<'_>> {
    let (table, snapshot) = (relation.as_ptr(), &raw mut pg_sys::SnapshotSelfData);
    let mut tuple = pg_sys::HeapTupleData::default();
    let (mut fetched, mut locked) = (0, 0);
    // SAFETY: the table is a heap. The first pin keeps vacuum from removing the tuple until it is copied.
    unsafe {
        pg_sys::ItemPointerSet!(&raw mut tuple.t_self, block, offset);
        if !pg_sys::heap_fetch(table, snapshot, &mut tuple, &mut fetched, false) {
            return None;
        }
        let result = pg_sys::heap_lock_tuple(
            table,
            &mut tuple,
            pg_sys::GetCurrentCommandId(true),
            lock as pg_sys::LockTupleMode::Type,
            pg_sys::LockWaitPolicy::LockWaitBlock,
            lock == RowLock::KeyShare,
            &mut locked,
            &mut pg_sys::TM_FailureData::default(),
        );
        let row = (result == pg_sys::TM_Result::TM_Ok)
            .then(|| Row::new(relation, pg_sys::heap_copytuple(&mut tuple)));
        pg_sys::ReleaseBuffer(locked);
        pg_sys::ReleaseBuffer(fetched);
        row
    }
}
