//! Locks a row's entries in unique indexes and exclusion constraints, between its write to the heap and those to the indexes.
//!
//! The lock only orders the writers. After the wait this node has the other node's row, and PostgreSQL's own check finds the duplicate.

use super::acquire::{self, Lock};
use super::generated::{self, SequenceColumn};
use super::names::{self, KEY_BYTES_MAX, Kind, LockSpace};
use crate::mesh::stable_hash::stable_hash;
use crate::pg::index::{self, KeyColumn, Slot};
use crate::pg::scratch::Scratch;
use crate::pg::version::Version;
use crate::pg::{self, OpenRelation, Relation, Row};
use crate::rows::{Column, scan};
use pgaa_locks::{Mode, Rows};
use pgrx::pg_sys::{self, Datum, ItemPointerData, LockWaitPolicy, Oid};

/// A table's unique indexes and exclusion constraints, in an order that is the same on all nodes.
pub struct UniqueValues {
    space: LockSpace,
    indexes: Vec<(ValueIndex, Option<SequenceColumn>)>,
}

struct ValueIndex {
    oid: Oid,
    /// The prefix of each entry's key. It derives from the columns, not the index's name, because renaming an index
    /// doesn't invalidate the table's cache entry.
    tag: [u8; 5],
    parts: Vec<Part>,
    /// The columns that decide the entry; `None` for all.
    inputs: Option<Vec<Column>>,
    /// Has it neither expressions nor a predicate?
    is_plain: bool,
    has_equal_nulls: bool,
}

struct Part {
    /// The column's number in the table; 0 for an expression.
    number: i16,
    key: KeyColumn,
    /// The index's column, if values are named by their bytes. Otherwise they are named by their hash, or not at all.
    exact: Option<Column>,
    is_hashed: bool,
}

impl ValueIndex {
    fn read(table: &Relation, oid: Oid) -> Option<ValueIndex> {
        let index = OpenRelation::index(oid, pg_sys::AccessShareLock);
        let &pg_sys::FormData_pg_index {
            indisunique,
            indisexclusion,
            indisready,
            indnullsnotdistinct,
            ..
        } = index.index();
        ((indisunique || indisexclusion) && indisready).then_some(())?;
        let column = |relation: &Relation, number: i16| {
            Some(Column::new(
                relation,
                relation.columns().get(usize::try_from(number - 1).ok()?)?,
            ))
        };
        let numbers = index.key_columns().to_vec();
        let part = |((position, number), key): ((i16, &i16), KeyColumn)| {
            let is_hashed = !pg::values_contain_oids(key.type_oid);
            let is_exact = |it: &Column| {
                it.type_oid == key.type_oid
                    && (key.is_exact && is_hashed || pg::is_enum(key.type_oid))
            };
            Part {
                number: *number,
                exact: column(&index, position).filter(|it| !indisexclusion && is_exact(it)),
                is_hashed,
                key,
            }
        };
        let parts: Vec<Part> = (1..)
            .zip(&numbers)
            .zip(index::key_columns(table, &index))
            .map(part)
            .collect();
        let names = numbers
            .iter()
            .map(|it| column(table, *it).map(|it| it.name.into_bytes()));
        let [a, b, c, d, ..] = stable_hash(indisexclusion.into(), names).to_le_bytes();
        Some(ValueIndex {
            oid,
            tag: [1, a, b, c, d],
            parts,
            inputs: index::input_columns(&index)
                .and_then(|all| all.into_iter().map(|it| column(table, it)).collect()),
            is_plain: !index.is_partial() && !numbers.contains(&0),
            has_equal_nulls: indnullsnotdistinct,
        })
    }

    fn may_differ(&self, old: Row, new: Slot) -> bool {
        self.inputs.as_ref().is_none_or(|all| {
            all.iter()
                .any(|it| !it.is_same(old.datum(it.number), new.datum(it.number)))
        })
    }

    /// `None` if the row has no entry that can conflict.
    fn lock_of(
        &self,
        space: &LockSpace,
        sequence_column: Option<&SequenceColumn>,
        row: Slot,
    ) -> Option<Lock> {
        let name = |entry: &[Option<Datum>]| {
            (self.has_equal_nulls || !entry.contains(&None)).then_some(())?;
            let parts: Vec<Vec<u8>> = self
                .parts
                .iter()
                .zip(entry)
                .map(|(part, value)| value.and_then(|it| part.encode(it)).unwrap_or_default())
                .collect();
            let is_random = |(part, bytes): (&Part, &Vec<u8>)| {
                part.exact.is_some()
                    && generated::may_be_random(part.key.type_oid)
                    && bytes.get(4..).is_some_and(generated::is_random)
            };
            let is_own = sequence_column
                .is_some_and(|it| entry[it.position].is_some_and(|value| it.is_own(value)))
                || sequence_column.is_none() && self.parts.iter().zip(&parts).any(is_random);
            Some(Lock {
                name: space.name(self.key_of(parts)),
                mode: Mode::Update,
                author: acquire::own_node().filter(|_| is_own),
            })
        };
        if self.is_plain {
            name(
                &self
                    .parts
                    .iter()
                    .map(|it| row.datum(it.number))
                    .collect::<Vec<_>>(),
            )
        } else {
            index::with_entry(self.oid, row, name)?
        }
    }

    /// If the key is hashed, its first column gets a separate hash, so that a node can still reserve a value of that column.
    fn key_of(&self, mut parts: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        parts[0].splice(0..0, self.tag);
        if self.parts.iter().all(|it| it.exact.is_some())
            && parts.iter().map(Vec::len).sum::<usize>() <= KEY_BYTES_MAX
        {
            return parts;
        }
        let (first, rest) = parts.split_at(1);
        [first, rest]
            .into_iter()
            .filter(|it| !it.is_empty())
            .map(|it| names::hashed_part(stable_hash(0, it.iter().map(Some))))
            .collect()
    }

    /// `None` if the key is of another index.
    fn find_versions(&self, table: &Relation, key: &[Vec<u8>]) -> Option<Vec<ItemPointerData>> {
        let first = key
            .first()
            .filter(|_| key.len() == self.parts.len())?
            .strip_prefix(&self.tag)?;
        let index = OpenRelation::index(self.oid, pg_sys::AccessShareLock);
        let condition = |(position, part): (usize, &Part)| {
            let bytes = if position == 0 { first } else { &key[position] };
            let value = if bytes.is_empty() {
                None
            } else {
                Some(names::decode_value(part.exact.as_ref()?, bytes)?)
            };
            Some(pg_sys::ScanKeyData {
                sk_attno: position as i16 + 1,
                ..scan::equality_key(&index, position, value)
            })
        };
        let mut keys: Vec<_> = self
            .parts
            .iter()
            .enumerate()
            .map(condition)
            .collect::<Option<_>>()?;
        // SAFETY: the keys were made for this index.
        Some(unsafe { index::dirty_versions(table, &index, &mut keys) })
    }
}

impl Part {
    fn encode(&self, value: Datum) -> Option<Vec<u8>> {
        match &self.exact {
            Some(column) => names::encode_value(column, value),
            None => Some(
                self.is_hashed
                    .then(|| self.key.hash_of(value))??
                    .to_le_bytes()
                    .to_vec(),
            ),
        }
    }
}

fn read_indexes(table: &Relation) -> Vec<ValueIndex> {
    let mut all: Vec<_> = table
        .indexes()
        .filter_map(|it| ValueIndex::read(table, it))
        .collect();
    all.sort_by_key(|it| it.tag);
    all
}

impl UniqueValues {
    fn read(table: &Relation) -> UniqueValues {
        let with_sequence = |index: ValueIndex| {
            let sequence_column = SequenceColumn::find(
                table,
                &index
                    .parts
                    .iter()
                    .map(|it| (it.number, it.key.type_oid))
                    .collect::<Vec<_>>(),
            );
            (index, sequence_column)
        };
        UniqueValues {
            space: Kind::Value.in_table(table.oid()),
            indexes: read_indexes(table).into_iter().map(with_sequence).collect(),
        }
    }
}

/// Call it after the heap has stored these rows. `old` is the TID of the version that an update has replaced.
pub fn lock_entries(table: &Relation, rows: &[Slot], old: Option<ItemPointerData>) {
    let Some(locked) = acquire::locked_table(table) else {
        return;
    };
    let find_locks = || {
        let unique = locked.unique.get_or_init(|| UniqueValues::read(table));
        let old = old.and_then(|it| Version::read(table, it));
        let mut locks = Vec::new();
        for row in rows {
            let changed = unique.indexes.iter().filter(|(index, _)| {
                old.as_ref()
                    .is_none_or(|old| index.may_differ(old.row(), *row))
            });
            locks.extend(changed.filter_map(|(index, sequence_column)| {
                index.lock_of(&unique.space, sequence_column.as_ref(), *row)
            }));
        }
        (locks, unique.indexes.len())
    };
    // SAFETY: the results are Rust's own values.
    let (locks, width) = unsafe { Scratch::new(c"pgaa unique values").run(find_locks) };
    acquire::leave();
    acquire::take_all(&locks, LockWaitPolicy::LockWaitBlock, width);
}

/// The versions that have this entry. The table's indexes must be locked.
pub fn find_versions(table: &Relation, entry: &Rows) -> Vec<ItemPointerData> {
    read_indexes(table)
        .iter()
        .filter_map(|it| it.find_versions(table, &entry.key))
        .flatten()
        .collect()
}
