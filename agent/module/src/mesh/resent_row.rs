//! The logical message by which a row reaches one consumer again: see `docs/design/feeds.md`.

use crate::pg::decoder::ChangeKind;
use crate::pg::{Relation, Row};
use serde::{Deserialize, Serialize};
use std::ffi::CStr;

/// No user can emit a message with this prefix, because its tuples are trusted.
pub const PREFIX: &CStr = c"pgaa.resent_row";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Update,
    Delete,
    /// A delete and an insert, because the consumer may lack the row.
    Replace,
    /// A delete, after which the consumer gets no change of the row until another message.
    Withhold,
}

impl Kind {
    pub fn changes(self) -> &'static [ChangeKind] {
        match self {
            Kind::Update => &[ChangeKind::Update],
            Kind::Delete | Kind::Withhold => &[ChangeKind::Delete],
            Kind::Replace => &[ChangeKind::Delete, ChangeKind::Insert],
        }
    }
}

/// Its tuples are from [`Row::flatten`].
#[derive(Serialize, Deserialize)]
pub struct ResentRow {
    pub stream: u64,
    pub table: u32,
    pub kind: Kind,
    pub columns: Vec<i16>,
    /// The types of those columns, which are the key's.
    pub types: Vec<u32>,
    /// The key as it was queued. An equal key may have a different text.
    pub key: Vec<u8>,
    pub row: Option<Vec<u8>>,
}

/// Equal keys have the same hash. `source` gives the row that has a column's value.
pub fn hash_key<'a>(columns: &[i16], source: impl Fn(i16) -> Row<'a>) -> u64 {
    let hash_of = |column: i16| source(column).hash_of(column).unwrap_or(0);
    let mix = |hash: u64, column: &i16| hash.rotate_left(17) ^ hash_of(*column);
    columns.iter().fold(0, mix)
}

/// A column that the table lacks has no entry.
pub fn types_of(table: &Relation, columns: &[i16]) -> Vec<u32> {
    let column = |number: &i16| table.columns().get(*number as usize - 1);
    let found = columns.iter().filter_map(column);
    found.map(|it| it.atttypid.to_u32()).collect()
}

pub fn encode(stream: u64, kind: Kind, key: (Row, &[i16]), row: Option<Row>) -> Vec<u8> {
    let (key, columns) = key;
    let message = ResentRow {
        stream,
        table: key.table().oid().to_u32(),
        kind,
        columns: columns.to_vec(),
        types: types_of(key.table(), columns),
        key: key.flatten(),
        row: row.map(Row::flatten),
    };
    postcard::to_vec(&message).unwrap_or_default()
}

pub fn decode(content: &[u8]) -> Option<ResentRow> {
    postcard::from_bytes(content).ok()
}
