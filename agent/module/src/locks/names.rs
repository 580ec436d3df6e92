//! Names tables and rows, so that all nodes agree.
//!
//! Each part of a key begins with a type tag. A value of a built-in type follows in its stored form, because its text depends on settings.
//! Values of other types may store OIDs, so they follow as text. A row without a usable key is named by a hash of its values.

use super::known_tables;
use super::values::UniqueValues;
use crate::mesh::stable_hash::stable_hash;
use crate::pg::scratch::Scratch;
use crate::pg::{self, Relation, Row};
use crate::rows::cache::{Cache, forget, get_or_load};
use crate::rows::{Column, Table, Values};
use pgaa_locks::Rows;
use pgrx::pg_sys::{self, Oid};
use std::cell::OnceCell;
use std::ffi::CString;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;

/// A longer key is hashed, so that a request fits into its mailbox.
pub const KEY_BYTES_MAX: usize = 400;

/// The type tags of a key part that is a hash, and of one that is the text of a type that isn't built in.
pub const HASH: [u8; 4] = [0; 4];
const TEXT: [u8; 4] = [0xff; 4];

/// The column types that are included in the hash of a row's values. Their values have the same bytes on all nodes.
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

/// What a lock protects. The protocol treats each pair of a kind and a table as a separate table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Row,
    /// An entry of a unique index or an exclusion constraint.
    Value,
    /// The existence of a row that foreign keys refer to.
    Reference,
    Table,
    /// These two belong to no table.
    Advisory,
    Serializable,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Row, "row"),
    (Kind::Value, "value"),
    (Kind::Reference, "reference"),
    (Kind::Table, "table"),
    (Kind::Advisory, "advisory"),
    (Kind::Serializable, "serializable"),
];

impl Kind {
    pub fn of(table: &[u8]) -> Kind {
        table
            .last()
            .and_then(|it| KINDS.get(usize::from(*it)))
            .map_or(Kind::Row, |it| it.0)
    }

    pub fn name(self) -> &'static str {
        KINDS[self as usize].1
    }

    /// The locks of this kind in a table. Pass the invalid OID for a kind that belongs to no table.
    pub fn in_table(self, table: Oid) -> LockSpace {
        let names = if table == Oid::INVALID {
            Default::default()
        } else {
            pg::relation_names(table)
        };
        LockSpace::new([names.join(&0), vec![0, self as u8]].concat())
    }
}

/// The locks of one kind in one table.
pub struct LockSpace {
    pub table: Vec<u8>,
    pub hash: u64,
    /// Selects the entry in `Shared::last_commits`. All kinds of locks in one table share it.
    pub commit_hash: u64,
}

impl LockSpace {
    pub fn new(table: Vec<u8>) -> LockSpace {
        let commit_hash = hash_parts(&table[..table.len().saturating_sub(1)], &[]);
        let hash = hash_parts(&table, &[]);
        LockSpace {
            hash,
            commit_hash: if Kind::of(&table) == Kind::Serializable {
                hash
            } else {
                commit_hash
            },
            table,
        }
    }

    pub fn name(&self, key: Vec<Vec<u8>>) -> Name {
        let value = if key.len() > 1 {
            hash_parts(&self.table, &key[..1])
        } else {
            self.hash
        };
        let row = Rows {
            table: self.table.clone(),
            key,
        };
        Name {
            hash: hash_of(&row),
            scopes: [value, self.hash],
            commit_hash: self.commit_hash,
            row,
        }
    }

    /// The name of something that a granter can't look up.
    pub fn name_by_number(&self, number: u64) -> Name {
        self.name(vec![hashed_part(number)])
    }
}

/// A table whose locks hold across nodes.
pub struct LockedTable {
    pub rows: LockSpace,
    /// `None` unless a foreign key refers to it.
    references: Option<LockSpace>,
    /// The numbers of its key's columns; empty if a granter can't look its rows up.
    key: Vec<i16>,
    /// Does reading a key allocate nothing in PostgreSQL's memory?
    is_by_value: bool,
    /// Read at the first write that needs them.
    pub unique: OnceCell<UniqueValues>,
}

/// A lock, with the hashes that stand for it in shared memory.
pub struct Name {
    pub row: Rows,
    pub hash: u64,
    /// The hashes of [`Rows::scopes`].
    pub scopes: [u64; 2],
    /// See [`LockSpace::commit_hash`].
    pub commit_hash: u64,
}

impl Name {
    pub fn kind(&self) -> Kind {
        Kind::of(&self.row.table)
    }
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

/// Only this server's processes compare these hashes.
fn hash_parts(table: &[u8], key: &[Vec<u8>]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((table, key))
}

pub fn hashed_part(hash: u64) -> Vec<u8> {
    [&HASH[..], &hash.to_le_bytes()].concat()
}

pub fn hash_of(rows: &Rows) -> u64 {
    hash_parts(&rows.table, &rows.key)
}

/// Splits the protocol's name of a table into the names of its schema and of the table.
pub fn split_name(table: &[u8]) -> Option<[CString; 2]> {
    let mut parts = table
        .split(|byte| *byte == 0)
        .map(|part| CString::new(part).ok());
    Some([parts.next()??, parts.next()??])
}

/// The invalid OID if this node has no such table.
pub fn find_table(table: &[u8]) -> Oid {
    let find = |[schema, name]: [CString; 2]| {
        let schema = pg::schema_oid(&schema);
        pg::relation_oid(schema, &name)
    };
    split_name(table).map_or(Oid::INVALID, find)
}

/// `None` if the table's row locks stay on this node.
pub fn locked_table(table: &Relation) -> Option<Rc<LockedTable>> {
    let load = || {
        Some(Rc::new(LockedTable::new(
            table,
            known_tables::key_if_locked(table)?,
        )))
    };
    let is_logged =
        table.class().relpersistence.to_ne_bytes() == [pg_sys::RELPERSISTENCE_PERMANENT];
    let is_candidate =
        is_logged && table.is_ordinary_table() && table.class().relrewrite == Oid::INVALID;
    is_candidate.then(|| get_or_load(&LOCKED_TABLES, table.oid(), load))?
}

impl LockedTable {
    /// `key` has the numbers of its key's columns.
    pub fn new(table: &Relation, mut key: Vec<i16>) -> LockedTable {
        // The text of a composite value or a range depends on settings.
        let is_plain = |it: Oid| !pg::values_contain_oids(it) || pg::is_enum(it);
        // SAFETY: the table is a heap, and only its columns are read.
        if unsafe { Table::new(table) }
            .columns()
            .any(|it| key.contains(&it.number) && !is_plain(it.type_oid))
        {
            key.clear();
        }
        LockedTable {
            rows: Kind::Row.in_table(table.oid()),
            references: table
                .is_referenced()
                .then(|| Kind::Reference.in_table(table.oid())),
            unique: OnceCell::new(),
            is_by_value: !key.is_empty()
                && table
                    .columns()
                    .iter()
                    .all(|it| !key.contains(&it.attnum) || it.attbyval && is_built_in(it.atttypid)),
            key,
        }
    }

    /// The name of one of its rows.
    pub fn name(&self, row: Row) -> Name {
        self.rows.name(self.key_of(row))
    }

    pub fn is_referenced(&self) -> bool {
        self.references.is_some()
    }

    /// The name of a row's reference lock. Without a key, any update would change that name, so all rows of such a table share one.
    pub fn reference_name(&self, row: Row) -> Option<Name> {
        let space = self.references.as_ref()?;
        Some(if self.key.is_empty() {
            space.name_by_number(0)
        } else {
            space.name(self.key_of(row))
        })
    }

    fn key_of(&self, row: Row) -> Vec<Vec<u8>> {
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
        if self.is_by_value {
            return parts();
        }
        // SAFETY: the result is Rust's own value.
        unsafe { Scratch::new(c"pgaa row name").run(parts) }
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
            let image = column.image(row.datum(column.number).filter(is_short))?;
            Some(stable_hash(0, [column.name.as_bytes(), &image].map(Some)))
        };
        let sum = table
            .base_columns()
            .filter(counts)
            .filter_map(hash)
            .fold(0, u64::wrapping_add);
        hashed_part(sum)
    }

    /// The key of a row of this table. `None` if the other node's table has another key.
    pub fn parse_key<'a>(&self, table: &'a Table, row: &Rows) -> Option<Values<'a>> {
        let value = |(number, part): (&i16, &Vec<u8>)| {
            let column = table.columns().find(|it| it.number == *number)?;
            Some((column, Some(decode_value(column, part)?)))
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

pub fn encode_value(column: &Column, value: pg_sys::Datum) -> Option<Vec<u8>> {
    let bytes = if is_built_in(column.type_oid) {
        column.image(Some(value))?
    } else {
        column.text_of(Some(value))?.into_bytes()
    };
    Some([&type_tag(column)[..], &bytes].concat())
}

/// `None` if the other node's column has another type.
pub fn decode_value(column: &Column, part: &[u8]) -> Option<pg_sys::Datum> {
    let bytes = part.strip_prefix(&type_tag(column))?;
    if is_built_in(column.type_oid) {
        column.parse_image(bytes)
    } else {
        Some(column.parse(&CString::new(bytes).ok()?))
    }
}
