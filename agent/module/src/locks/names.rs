//! Names tables and rows, so that all nodes agree.
//!
//! Each part of a key begins with its type. The value of a built-in type follows as it is stored, because its text depends on
//! settings. Other types may store OIDs, so their text follows. A row without such a key is named by a hash of its values.

use crate::mesh::own_function::find_own_function;
use crate::pg::scratch::Scratch;
use crate::pg::{self, Relation, Row};
use crate::rows::cache::{Cache, forget, get_or_load};
use crate::rows::{Column, Table, Values, shape};
use pgaa_locks::Rows;
use pgrx::pg_sys::{self, Oid};
use std::ffi::CString;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// A longer key is hashed, so that a request fits into its mailbox.
const KEY_BYTES_MAX: usize = 400;

/// Stand for a part that is a hash, and for one that is the text of a type that isn't built in.
const HASH: [u8; 4] = [0; 4];
const TEXT: [u8; 4] = [0xff; 4];

/// The types that enter such a hash. Their values have the same bytes on all nodes.
const HASHED_TYPES: [Oid; 10] = [
    pg_sys::BOOLOID,
    pg_sys::DATEOID,
    pg_sys::INT2OID,
    pg_sys::INT4OID,
    pg_sys::INT8OID,
    pg_sys::TEXTOID,
    pg_sys::TIMESTAMPOID,
    pg_sys::TIMESTAMPTZOID,
    pg_sys::UUIDOID,
    pg_sys::VARCHAROID,
];

/// A table whose row locks hold across nodes.
pub struct LockedTable {
    pub rows: Rows,
    pub hash: u64,
    /// Partitions have that of their root.
    pub intent: Name,
    /// The numbers of its key's columns; empty if a granter can't look its rows up.
    key: Vec<i16>,
}

/// A row, with the hashes that stand for it in shared memory.
pub struct Name {
    pub row: Rows,
    pub hash: u64,
    /// Those of [`Rows::scopes`].
    pub scopes: [u64; 2],
}

thread_local! {
    static LOCKED_TABLES: Cache<Rc<LockedTable>> = Cache::default();
}

pub fn install() {
    extern "C-unwind" fn on_invalidation(_argument: pg_sys::Datum, table: Oid) {
        // This fails only while the process exits.
        let _ = LOCKED_TABLES.try_with(|all| forget(all, table));
    }
    pg::on_invalidation(on_invalidation);
}

fn hash_parts(table: &[u8], key: &[Vec<u8>]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((table, key))
}

pub fn hash_of(rows: &Rows) -> u64 {
    hash_parts(&rows.table, &rows.key)
}

pub fn table_name(table: Oid) -> Vec<u8> {
    pg::relation_names(table).join(&0)
}

/// The lock that a table's writers share.
pub fn intent_of(table: Oid) -> Name {
    let row = Rows::of_table(table_name(
        pg::partition_ancestors(table).pop().unwrap_or(table),
    ));
    let hash = hash_of(&row);
    Name {
        row,
        hash,
        scopes: [hash; 2],
    }
}

/// The schema and the name.
pub fn split_name(table: &[u8]) -> Option<[CString; 2]> {
    let mut parts = table
        .split(|byte| *byte == 0)
        .map(|part| CString::new(part).ok());
    Some([parts.next()??, parts.next()??])
}

/// The invalid OID if this node has no such table.
pub fn find_table(table: &[u8]) -> Oid {
    let find = |[schema, name]: [CString; 2]| {
        // SAFETY: a catalog lookup by a terminated name.
        let schema = unsafe { pg_sys::get_namespace_oid(schema.as_ptr(), true) };
        pg::relation_oid(schema, &name)
    };
    split_name(table).map_or(Oid::INVALID, find)
}

/// `None` if the table's row locks stay on this node.
pub fn locked_table(table: &Relation) -> Option<Rc<LockedTable>> {
    let load = || {
        let function = find_own_function(c"has_row_locks", &[pg_sys::OIDOID])?;
        // SAFETY: the function takes an OID, and never returns null.
        let has_locks = pg::with_latest_snapshot(|| unsafe {
            pg_sys::OidFunctionCall1Coll(function, Oid::INVALID, table.oid().into())
        });
        (has_locks.value() != 0).then(|| Rc::new(LockedTable::new(table)))
    };
    let is_logged =
        table.class().relpersistence.to_ne_bytes() == [pg_sys::RELPERSISTENCE_PERMANENT];
    let is_candidate =
        is_logged && table.is_ordinary_table() && table.class().relrewrite == Oid::INVALID;
    is_candidate.then(|| get_or_load(&LOCKED_TABLES, table.oid(), load))?
}

impl LockedTable {
    pub fn new(table: &Relation) -> LockedTable {
        let (rows, mut key) = (
            Rows::of_table(table_name(table.oid())),
            shape::key_numbers(table),
        );
        // The text of a composite value or a range depends on settings.
        let is_plain = |it: Oid| {
            // SAFETY: a catalog lookup.
            is_built_in(it) || b"be".contains(&unsafe { pg_sys::get_typtype(it) }.to_ne_bytes()[0])
        };
        // SAFETY: the table is a heap, and only its columns are read.
        if unsafe { Table::new(table) }
            .columns()
            .any(|it| key.contains(&it.number) && !is_plain(it.type_oid))
        {
            key.clear();
        }
        LockedTable {
            hash: hash_of(&rows),
            intent: intent_of(table.oid()),
            rows,
            key,
        }
    }

    /// The name of one of its rows.
    pub fn name(&self, row: Row) -> Name {
        // SAFETY: the table is a heap.
        let table = unsafe { Table::new(row.table()) };
        let part = |number: &i16| {
            encode_value(
                table.columns().find(|it| it.number == *number)?,
                row.datum(*number)?,
            )
        };
        let parts = || {
            let key: Option<Vec<_>> = self.key.iter().map(part).collect();
            let key =
                key.filter(|key| (1..=KEY_BYTES_MAX).contains(&key.iter().map(Vec::len).sum()));
            key.unwrap_or_else(|| vec![self.hash_values(&table, row)])
        };
        // SAFETY: the result is Rust's own value.
        self.with_key(unsafe { Scratch::new(c"pgaa row name").run(parts) })
    }

    /// The name of something that has a number instead of a key.
    pub fn name_by_number(&self, number: u64) -> Name {
        self.with_key(vec![[&HASH[..], &number.to_le_bytes()].concat()])
    }

    fn with_key(&self, key: Vec<Vec<u8>>) -> Name {
        let value = if key.len() > 1 {
            hash_parts(&self.rows.table, &key[..1])
        } else {
            self.hash
        };
        let row = Rows {
            table: self.rows.table.clone(),
            key,
        };
        Name {
            hash: hash_of(&row),
            scopes: [value, self.hash],
            row,
        }
    }

    /// Nodes may have their columns in different orders. Nulls and long texts are left out.
    fn hash_values(&self, table: &Table, row: Row) -> Vec<u8> {
        let counts = |it: &&Column| {
            HASHED_TYPES.contains(&it.type_oid)
                && (self.key.is_empty() || self.key.contains(&it.number))
        };
        let hash = |column: &Column| {
            let is_text = [pg_sys::TEXTOID, pg_sys::VARCHAROID].contains(&column.type_oid);
            let is_short = |it: &pg_sys::Datum| {
                // SAFETY: a text has a size.
                !is_text || unsafe { pg_sys::toast_raw_datum_size(*it) } < 10 * KEY_BYTES_MAX
            };
            let mut hasher = DefaultHasher::new();
            (
                &column.name,
                column.image(row.datum(column.number).filter(is_short))?,
            )
                .hash(&mut hasher);
            Some(hasher.finish())
        };
        let sum = table
            .base_columns()
            .filter(counts)
            .filter_map(hash)
            .fold(0, u64::wrapping_add);
        [&HASH[..], &sum.to_le_bytes()].concat()
    }

    /// The key of a row of this table. `None` if the other node's table has another key.
    pub fn parse_key<'a>(&self, table: &'a Table, row: &Rows) -> Option<Values<'a>> {
        let value = |(number, part): (&i16, &Vec<u8>)| {
            let column = table.columns().find(|it| it.number == *number)?;
            let bytes = part.strip_prefix(&type_tag(column))?;
            let value = if is_built_in(column.type_oid) {
                column.parse_image(bytes)?
            } else {
                column.parse(&CString::new(bytes).ok()?)
            };
            Some((column, Some(value)))
        };
        (self.key.len() == row.key.len())
            .then(|| self.key.iter().zip(&row.key).map(value).collect())?
    }
}

/// Can a granter look the row up?
pub fn is_indexed(row: &Rows) -> bool {
    row.key.first().is_some_and(|part| !part.starts_with(&HASH))
}

fn is_built_in(type_oid: Oid) -> bool {
    type_oid.to_u32() < pg_sys::FirstGenbkiObjectId
}

fn type_tag(column: &Column) -> [u8; 4] {
    if is_built_in(column.type_oid) {
        column.type_oid.to_u32().to_le_bytes()
    } else {
        TEXT
    }
}

fn encode_value(column: &Column, value: pg_sys::Datum) -> Option<Vec<u8>> {
    let bytes = if is_built_in(column.type_oid) {
        column.image(Some(value))?
    } else {
        column.text_of(Some(value))?.into_bytes()
    };
    Some([&type_tag(column)[..], &bytes].concat())
}
