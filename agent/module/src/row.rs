//! Safe access to a row that a trigger was called with.
//!
//! Texts are bytes in the database's encoding, which need not be UTF-8.

use pgrx::{PgTupleDesc, pg_sys};
use std::ffi::{CStr, c_char};
use std::num::NonZeroUsize;

/// The number of a B-tree's comparison function (`BTORDER_PROC`).
const COMPARISON: u16 = 1;

/// A row of an open table.
#[derive(Clone, Copy)]
pub struct Row {
    table: pg_sys::Relation,
    tuple: pg_sys::HeapTuple,
}

/// The names of a table.
pub struct Shape {
    pub schema: Vec<u8>,
    pub table: Vec<u8>,
    /// Both, quoted where necessary.
    pub quoted: Vec<u8>,
    /// The index that identifies rows.
    pub index: Vec<u8>,
    /// Without the dropped ones.
    pub columns: Vec<Column>,
    /// The places of that index's columns among these.
    pub key: Vec<usize>,
}

pub struct Column {
    pub name: Vec<u8>,
    pub type_name: Vec<u8>,
    number: i16,
    type_oid: pg_sys::Oid,
}

/// The value of a column.
#[derive(PartialEq, Eq)]
pub enum Value {
    Null,
    Text(Vec<u8>),
    /// Only its beginning.
    Cut(Vec<u8>),
    /// Stored out of line. An update that leaves such a value alone doesn't send it.
    Unchanged,
    TooLarge,
}

impl Shape {
    /// `None` if no table has this qualified name.
    pub fn named(quoted: &[u8]) -> Option<Shape> {
        let lock = pg_sys::AccessShareLock as pg_sys::LOCKMODE;
        // SAFETY: PostgreSQL copies the name. The table is open while it is described, which reads no row.
        unsafe {
            let name = pg_sys::cstring_to_text_with_len(quoted.as_ptr().cast(), quoted.len() as _);
            let name = pg_sys::makeRangeVarFromNameList(pg_sys::textToQualifiedNameList(name));
            let table = pg_sys::relation_openrv_extended(name, lock, true);
            (!table.is_null()).then(|| {
                let shape = Row::new(table, std::ptr::null_mut()).shape();
                pg_sys::relation_close(table, lock);
                shape
            })
        }
    }
}

impl Row {
    /// # Safety
    ///
    /// `tuple` must be a row of `table`, and both must stay valid while the result is used.
    pub unsafe fn new(table: pg_sys::Relation, tuple: pg_sys::HeapTuple) -> Row {
        Row { table, tuple }
    }

    /// The transaction that wrote it, also if it is frozen.
    pub fn raw_xmin(self) -> u32 {
        // SAFETY: the tuple is valid, and both variants of the union are plain integers.
        unsafe { (*(*self.tuple).t_data).t_choice.t_heap.t_xmin.into() }
    }

    /// Has the current transaction written it?
    pub fn is_own(self) -> bool {
        // SAFETY: reads the state of this process.
        !self.is_frozen()
            && unsafe { pg_sys::TransactionIdIsCurrentTransactionId(self.raw_xmin().into()) }
    }

    /// Is it the result of an update?
    pub fn is_updated(self) -> bool {
        // SAFETY: the tuple is valid.
        u32::from(unsafe { (*(*self.tuple).t_data).t_infomask }) & pg_sys::HEAP_UPDATED != 0
    }

    pub fn is_frozen(self) -> bool {
        // SAFETY: the tuple is valid.
        let flags = u32::from(unsafe { (*(*self.tuple).t_data).t_infomask });
        flags & pg_sys::HEAP_XMIN_FROZEN == pg_sys::HEAP_XMIN_FROZEN
    }

    pub fn table_oid(self) -> pg_sys::Oid {
        // SAFETY: the table is open.
        unsafe { (*self.table).rd_id }
    }

    /// The table's qualified name, quoted where necessary.
    pub fn table_name(self) -> Vec<u8> {
        // SAFETY: the table is open, so it and its schema exist.
        unsafe {
            let class = &*(*self.table).rd_rel;
            let schema = pg_sys::get_namespace_name(class.relnamespace);
            bytes(pg_sys::quote_qualified_identifier(
                schema,
                class.relname.data.as_ptr(),
            ))
        }
    }

    pub fn shape(self) -> Shape {
        let lock = pg_sys::AccessShareLock as pg_sys::LOCKMODE;
        // SAFETY: the table is open, so it keeps its descriptor, and its schema exists. Names are terminated.
        unsafe {
            let class = &*(*self.table).rd_rel;
            let schema = pg_sys::get_namespace_name(class.relnamespace);
            let table = class.relname.data.as_ptr();
            let column = |column: &pg_sys::FormData_pg_attribute| Column {
                name: bytes(column.attname.data.as_ptr()),
                type_name: type_name(column.atttypid),
                number: column.attnum,
                type_oid: column.atttypid,
            };
            let all = PgTupleDesc::from_pg_unchecked((*self.table).rd_att);
            let mut shape = Shape {
                schema: bytes(schema),
                table: bytes(table),
                quoted: self.table_name(),
                index: Vec::new(),
                columns: all
                    .iter()
                    .filter(|it| !it.attisdropped)
                    .map(column)
                    .collect(),
                key: Vec::new(),
            };
            if let Some(key) = self.key_index() {
                let index = pg_sys::index_open(key, lock);
                let form = (*index).rd_index;
                let numbers = (*form).indkey.values.as_slice((*form).indnkeyatts as usize);
                let place = |number: &i16| shape.columns.iter().position(|it| it.number == *number);
                shape.key = numbers.iter().filter_map(place).collect();
                shape.index = bytes((*(*index).rd_rel).relname.data.as_ptr());
                pg_sys::index_close(index, lock);
            }
            shape
        }
    }

    fn key_index(self) -> Option<pg_sys::Oid> {
        // SAFETY: the table is open. The first call also fills rd_pkindex.
        unsafe {
            let identity = pg_sys::RelationGetReplicaIndex(self.table);
            let is_primary = identity != pg_sys::InvalidOid
                && identity == (*self.table).rd_pkindex
                && is_btree(identity);
            is_primary
                .then_some(identity)
                .or_else(|| crate::changes::key_index((*self.table).rd_id))
        }
    }

    pub fn tuple(self) -> pg_sys::HeapTuple {
        self.tuple
    }

    /// Block and offset of a stored row.
    pub fn place(self) -> (u32, u16) {
        // SAFETY: the tuple is valid.
        pgrx::itemptr::item_pointer_get_both(unsafe { (*self.tuple).t_self })
    }

    /// Does a foreign key refer to its table?
    pub fn is_referenced(self) -> bool {
        // SAFETY: the table is open, and PostgreSQL makes a descriptor only for one trigger or more.
        unsafe {
            (*self.table).trigdesc.as_ref().is_some_and(|all| {
                std::slice::from_raw_parts(all.triggers, all.numtriggers as usize)
                    .iter()
                    .any(|it| {
                        pg_sys::RI_FKey_trigger_type(it.tgfoid) == pg_sys::RI_TRIGGER_PK as i32
                    })
            })
        }
    }

    /// Does a row of the same table have another key? The index decides: 1.0 and 1.00 are one key.
    pub fn differs_in_key(self, other: Row) -> bool {
        let lock = pg_sys::RowExclusiveLock as pg_sys::LOCKMODE;
        // SAFETY: a key is a B-tree on plain columns, with a collation and a comparison function for each.
        // That function gets two values of its column, neither of them null.
        unsafe {
            let Some(key) = self.key_index().filter(|_| self.table == other.table) else {
                return false;
            };
            let index = pg_sys::index_open(key, lock);
            let differs = (0..(*(*index).rd_index).indnkeyatts).any(|place| {
                let column = *(*(*index).rd_index)
                    .indkey
                    .values
                    .as_ptr()
                    .offset(place.into());
                let (Some(one), Some(other)) = (self.datum(column), other.datum(column)) else {
                    return true;
                };
                let compare = pg_sys::index_getprocinfo(index, place + 1, COMPARISON);
                let collation = *(*index).rd_indcollation.offset(place.into());
                pg_sys::FunctionCall2Coll(compare, collation, one, other).value() as i32 != 0
            });
            pg_sys::index_close(index, lock);
            differs
        }
    }

    /// The values of its key, and those of the other columns that fit into `bytes_max`. The values of a row that
    /// `is_stored` are fetched.
    pub fn values(self, shape: &Shape, bytes_max: usize, is_stored: bool) -> Vec<Value> {
        let mut left = bytes_max;
        let value = |(place, column): (usize, &Column)| {
            if shape.key.contains(&place) {
                return self.value(column, usize::MAX, true);
            }
            let value = self.value(column, left, is_stored);
            if let Value::Text(text) = &value {
                left -= text.len();
            }
            value
        };
        shape.columns.iter().enumerate().map(value).collect()
    }

    fn value(self, column: &Column, bytes_max: usize, fetches: bool) -> Value {
        let Some(datum) = self.datum(column.number) else {
            return Value::Null;
        };
        let (mut output, mut varlena) = (pg_sys::InvalidOid, false);
        // SAFETY: the datum has the column's type, and is dereferenced only if that is a varlena.
        let text = unsafe {
            pg_sys::getTypeOutputInfo(column.type_oid, &mut output, &mut varlena);
            if varlena && !fetches && pgrx::varatt_is_1b_e(datum.cast_mut_ptr()) {
                return Value::Unchanged;
            }
            if varlena && pg_sys::toast_raw_datum_size(datum) > bytes_max {
                return Value::TooLarge;
            }
            bytes(pg_sys::OidOutputFunctionCall(output, datum))
        };
        match text.len() > bytes_max {
            true => Value::TooLarge,
            false => Value::Text(text),
        }
    }

    pub fn datum(self, column: i16) -> Option<pg_sys::Datum> {
        let column = NonZeroUsize::new(column.try_into().ok()?)?;
        // SAFETY: the callers take the column's number from this table's catalog entries.
        unsafe { pgrx::heap_getattr_raw(self.tuple, column, (*self.table).rd_att) }
    }
}

/// A key with `WITHOUT OVERLAPS` is not.
fn is_btree(index: pg_sys::Oid) -> bool {
    // SAFETY: the table is locked, so its index exists.
    unsafe {
        (*pgrx::PgRelation::with_lock(index, pg_sys::AccessShareLock as _).rd_rel).relam
            == pg_sys::BTREE_AM_OID
    }
}

/// `pg_type.typname`
fn type_name(oid: pg_sys::Oid) -> Vec<u8> {
    // SAFETY: typeidType raises an error rather than return null, and the name is a copy.
    unsafe {
        let entry = pg_sys::typeidType(oid);
        let name = pg_sys::typeTypeName(entry);
        pg_sys::ReleaseSysCache(entry);
        bytes(name)
    }
}

/// # Safety
///
/// `text` must be null or terminated.
pub unsafe fn bytes(text: *const c_char) -> Vec<u8> {
    if text.is_null() {
        return Vec::new();
    }
    // SAFETY: the caller's promise.
    unsafe { CStr::from_ptr(text) }.to_bytes().to_vec()
}
