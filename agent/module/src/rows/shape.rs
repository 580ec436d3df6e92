//! The names, keys and values of tables and rows, as conflicts record them.
//!
//! Texts are bytes in the database's encoding, which need not be UTF-8.

use super::cache::{IDENTITIES, get_or_load};
use crate::pg::{self, OpenRelation, Relation, Row, copy_bytes};
use pgrx::pg_sys;
use std::cmp::Ordering;

/// The number of a B-tree's comparison function (`BTORDER_PROC`).
pub const COMPARISON: u16 = 1;

/// The common key types in which equal values always have the same text.
const SPELLED_ALIKE: [pg_sys::Oid; 3] = [pg_sys::INT4OID, pg_sys::INT8OID, pg_sys::UUIDOID];

/// The names of a table.
pub struct Shape {
    pub schema: Vec<u8>,
    pub table: Vec<u8>,
    /// Both, quoted where necessary.
    pub quoted: Vec<u8>,
    /// The index that identifies rows.
    pub index: Vec<u8>,
    /// The columns, without the dropped ones.
    pub columns: Vec<Column>,
    /// The places of that index's columns among these.
    pub key: Vec<usize>,
}

pub struct Column {
    pub name: Vec<u8>,
    number: i16,
    type_oid: pg_sys::Oid,
}

/// The value of a column.
#[derive(PartialEq, Eq)]
pub enum Value {
    Null,
    Text(Vec<u8>),
    /// Stored out of line. An update that leaves such a value alone doesn't send it.
    Unchanged,
    TooLarge,
}

impl Shape {
    pub fn key_names(&self) -> impl Iterator<Item = &[u8]> {
        self.key
            .iter()
            .map(|index| self.columns[*index].name.as_slice())
    }

    pub fn of(table: &Relation) -> Shape {
        let column = |column: &pg_sys::FormData_pg_attribute| Column {
            name: pg::name_text(&column.attname).to_bytes().to_vec(),
            number: column.attnum,
            type_oid: column.atttypid,
        };
        let all = table.columns();
        let mut shape = Shape {
            schema: table.schema_name(),
            table: table.name().to_bytes().to_vec(),
            quoted: table.quoted_name(),
            index: Vec::new(),
            columns: all
                .iter()
                .filter(|it| !it.attisdropped)
                .map(column)
                .collect(),
            key: Vec::new(),
        };
        if let Some(key) = key_index(table) {
            let index = OpenRelation::index(key, pg_sys::AccessShareLock);
            let place = |number: &i16| shape.columns.iter().position(|it| it.number == *number);
            shape.key = index.key_columns().iter().filter_map(place).collect();
            shape.index = index.name().to_bytes().to_vec();
        }
        shape
    }
}

impl Row<'_> {
    /// Does a row of the same table have another key? The index decides: 1.0 and 1.00 are one key.
    pub fn differs_in_key(self, other: Row) -> bool {
        self.compare_key(other).is_ne()
    }

    /// Rows of a table without a key are equal.
    pub fn compare_key(self, other: Row) -> Ordering {
        let table = self.table();
        let Some(key) = key_index(table).filter(|_| std::ptr::eq(table, other.table())) else {
            return Ordering::Equal;
        };
        let index = OpenRelation::index(key, pg_sys::RowExclusiveLock);
        let compare = |place: i16| {
            let column = index.key_columns()[place as usize];
            let (Some(one), Some(other)) = (self.datum(column), other.datum(column)) else {
                return Ordering::Less;
            };
            // SAFETY: a key is a B-tree on plain columns, with a collation and a comparison function for each.
            // That function gets two values of its column, neither of them null.
            unsafe {
                let compare = pg_sys::index_getprocinfo(index.as_ptr(), place + 1, COMPARISON);
                let collation = *(*index.as_ptr()).rd_indcollation.offset(place.into());
                (pg_sys::FunctionCall2Coll(compare, collation, one, other).value() as i32).cmp(&0)
            }
        };
        (0..index.index().indnkeyatts)
            .map(compare)
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    }

    /// A hash of each column of the row's key. Equal keys have the same hashes. A type without a hash function gives 0.
    ///
    /// Returns `None` if equal keys of this table always have the same text.
    pub fn key_hashes(self) -> Option<Vec<u64>> {
        let (numbers, all) = (key_numbers(self.table()), self.table().columns());
        let mut columns = all.iter().filter(|it| numbers.contains(&it.attnum));
        let has_spellings = columns.any(|it| !SPELLED_ALIKE.contains(&it.atttypid));
        has_spellings.then(|| {
            numbers
                .iter()
                .map(|it| self.hash_of(*it).unwrap_or(0))
                .collect()
        })
    }

    /// The values of its key, and those of the other columns that fit into `bytes_max`. The values of a row that
    /// `is_stored` are fetched.
    pub fn values(self, shape: &Shape, bytes_max: usize, is_stored: bool) -> Vec<Value> {
        let mut left = bytes_max;
        let value = |(index, column): (usize, &Column)| {
            if shape.key.contains(&index) {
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
            if varlena
                && !fetches
                && pg_sys::VARATT_IS_1B_E!(datum.cast_mut_ptr::<pg_sys::varlena>())
            {
                return Value::Unchanged;
            }
            if varlena && pg_sys::toast_raw_datum_size(datum) > bytes_max {
                return Value::TooLarge;
            }
            copy_bytes(pg_sys::OidOutputFunctionCall(output, datum))
        };
        if text.len() > bytes_max {
            Value::TooLarge
        } else {
            Value::Text(text)
        }
    }
}

/// The index that identifies the rows of a table.
pub fn key_index(table: &Relation) -> Option<pg_sys::Oid> {
    get_or_load(&IDENTITIES, table.oid(), || find_key_index(table))
}

fn find_key_index(table: &Relation) -> Option<pg_sys::Oid> {
    let identity = table.identity_index();
    // SAFETY: the table is open, and the previous call has filled this field.
    let primary = unsafe { (*table.as_ptr()).rd_pkindex };
    let is_primary = identity != pg_sys::InvalidOid && identity == primary && is_btree(identity);
    is_primary
        .then_some(identity)
        .or_else(|| crate::rows::key_index(table.oid()))
}

/// The columns of that index.
pub fn key_numbers(table: &Relation) -> Vec<i16> {
    let index = key_index(table).map(|index| OpenRelation::index(index, pg_sys::AccessShareLock));
    index.map_or_else(Vec::new, |index| index.key_columns().to_vec())
}

/// A key with `WITHOUT OVERLAPS` is not.
fn is_btree(index: pg_sys::Oid) -> bool {
    let index = OpenRelation::any(index, pg_sys::AccessShareLock);
    index.class().relam == pg_sys::BTREE_AM_OID
}
