//! Keeps each row's [`State`] in `pgaa.merge_state`. The row's lock protects it.

use super::Rules;
use super::state::{State, Version};
use crate::changes::Table;
use crate::commits;
use crate::own_table::KeyedTable;
use crate::row::{Row, bytes};
use crate::rule::Age;
use pgrx::{IntoDatum, pg_sys};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The place of one row's state.
pub struct Entry {
    states: KeyedTable,
    hash: i64,
    stored: Option<Row>,
}

impl Entry {
    pub fn of(table: &Table, rules: &Rules, row: Row) -> Entry {
        let Some(states) = KeyedTable::open(c"merge_state", pg_sys::RowExclusiveLock) else {
            pgrx::error!("pgaa.merge_state is missing");
        };
        let hash = hash(table, rules, row);
        Entry {
            stored: states.lock(hash),
            states,
            hash,
        }
    }

    /// A state is valid only for the version of the row that was written with it: repairs and rewrites keep none.
    pub fn load(&self, row: Row) -> State {
        let version = version_of(row);
        let stored = self
            .stored
            .filter(|it| it.raw_xmin() == row.raw_xmin())
            .and_then(|it| it.datum(2));
        // SAFETY: the column is a text.
        let text =
            stored.map(|text| unsafe { bytes(pg_sys::text_to_cstring(text.cast_mut_ptr())) });
        let parsed = text.and_then(|text| State::parse(str::from_utf8(&text).ok()?, version));
        parsed.unwrap_or_else(|| State::new(version, !row.is_updated()))
    }

    pub fn save(self, state: &State) {
        // SAFETY: the columns are an int8 and a text.
        unsafe {
            self.states.put(
                self.stored,
                &[self.hash.into_datum(), state.to_string().into_datum()],
            )
        };
    }

    pub fn remove(self) {
        self.stored.inspect(|row| self.states.delete(*row));
    }
}

fn version_of(row: Row) -> Version {
    if row.is_own() {
        return Version::Own;
    }
    match commits::age(row.raw_xmin(), row.is_frozen()) {
        Age::Exact(commit) => Version::At(commit),
        Age::NotAfter(_) | Age::Unknown => Version::Settled,
    }
}

/// Of the key's bytes, because its text depends on the session.
fn hash(table: &Table, rules: &Rules, row: Row) -> i64 {
    let mut hasher = DefaultHasher::new();
    u32::from(table.oid()).hash(&mut hasher);
    for column in table.columns().filter(|column| rules.is_key(column)) {
        column.image(row.datum(column.number)).hash(&mut hasher);
    }
    hasher.finish().cast_signed()
}
