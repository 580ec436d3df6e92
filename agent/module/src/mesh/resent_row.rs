//! The logical message by which a row reaches one consumer again: see `docs/design/feeds.md`.

use crate::pg::Row;
use crate::pg::decoder::{ChangeKind, Changes};
use std::ffi::CStr;

/// No user can emit a message with this prefix, because its tuple is trusted.
pub const PREFIX: &CStr = c"pgaa.resent_row";

#[derive(Clone, Copy)]
pub enum Kind {
    Update,
    Delete,
    /// The consumer may lack the row.
    Replace,
}

/// The changes of each kind.
const CHANGES: [&[ChangeKind]; 3] = [
    &[ChangeKind::Update],
    &[ChangeKind::Delete],
    &[ChangeKind::Delete, ChangeKind::Insert],
];

pub struct ResentRow<'a> {
    pub stream: u64,
    pub key_hash: u64,
    pub changes: Changes<'a>,
}

/// Equal keys have the same hash.
pub fn hash_key(row: Row, columns: &[i16]) -> u64 {
    let mix = |hash: u64, column: &i16| hash.rotate_left(17) ^ row.hash_of(*column).unwrap_or(0);
    columns.iter().fold(0, mix)
}

pub fn encode(stream: u64, kind: Kind, row: Row, key: &[i16]) -> Vec<u8> {
    let table = row.table().oid().to_u32().into();
    let header = [stream, hash_key(row, key), table, kind as u64].map(u64::to_be_bytes);
    [header.as_flattened(), &row.flatten()].concat()
}

pub fn decode(content: &[u8]) -> Option<ResentRow<'_>> {
    let (header, tuple) = content.split_at_checked(32)?;
    let [stream, key_hash, table, kind] = *header.as_chunks().0.first_chunk()?;
    Some(ResentRow {
        stream: u64::from_be_bytes(stream),
        key_hash: u64::from_be_bytes(key_hash),
        changes: Changes {
            table: u32::try_from(u64::from_be_bytes(table)).ok()?.into(),
            kinds: CHANGES.get(u64::from_be_bytes(kind) as usize)?,
            tuple,
        },
    })
}
