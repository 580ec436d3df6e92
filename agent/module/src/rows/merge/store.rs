//! Keeps each row's [`State`] in `pgaa.merge_state`. The row's lock protects it.

use super::Rules;
use super::state::{State, Version};
use crate::mesh::own_table::KeyedTable;
use crate::mesh::rule::Age;
use crate::mesh::stable_hash::stable_hash;
use crate::pg::{self, Row};
use crate::rows::{Table, commits};
use pgrx::{IntoDatum, pg_sys};

/// The place of one row's state.
pub struct Entry {
    states: KeyedTable,
    hash: i64,
    /// A locked copy of the row in `states`.
    stored: Option<pg_sys::HeapTuple>,
}

impl Entry {
    pub fn of(table: &Table, rules: &Rules, row: Row) -> Entry {
        let Some(states) = KeyedTable::open(c"merge_state", pg_sys::RowExclusiveLock) else {
            pgrx::error!("pgaa.merge_state is missing");
        };
        let hash = hash_key(table, rules, row);
        Entry {
            stored: states.lock(hash).map(Row::tuple),
            states,
            hash,
        }
    }

    fn stored(&self) -> Option<Row<'_>> {
        // SAFETY: the tuple is a copy of a row of this table.
        self.stored
            .map(|tuple| unsafe { Row::new(self.states.relation(), tuple) })
    }

    /// A state is valid only for the version of the row that was written with it: repairs and rewrites keep none.
    pub fn load(&self, row: Row) -> State {
        let version = version_of(row);
        let stored = self
            .stored()
            .filter(|it| it.raw_xmin() == row.raw_xmin())
            .and_then(|it| it.datum(2));
        // States expire, so a row that still has one is not ancient.
        let author = match version {
            Version::AtOrAncient(commit) => Version::At(commit),
            Version::Own | Version::At(_) | Version::Settled => version,
        };
        // SAFETY: the column is a text.
        let text = stored.map(|text| unsafe { pg::c_string(text) });
        let parsed = text.and_then(|text| State::parse(text.to_str().ok()?, author));
        parsed.unwrap_or_else(|| State::new(version, !row.is_updated()))
    }

    pub fn save(self, state: &State) {
        // SAFETY: the columns are an int8 and a text.
        unsafe {
            self.states.put(
                self.stored(),
                &[self.hash.into_datum(), state.to_string().into_datum()],
            )
        };
    }

    /// The entry for the row's next version. If the bytes of the key have changed, this entry is removed and a new one is returned.
    pub fn follow(self, table: &Table, rules: &Rules, row: Row) -> Entry {
        if hash_key(table, rules, row) == self.hash {
            return self;
        }
        self.remove();
        Entry::of(table, rules, row)
    }

    pub fn remove(self) {
        self.stored().inspect(|row| self.states.delete(*row));
    }
}

fn version_of(row: Row) -> Version {
    if row.is_own() {
        return Version::Own;
    }
    match commits::row_age(row) {
        Age::Exact(commit) => Version::At(commit),
        Age::NotAfter(_) | Age::Unknown => {
            commits::last_with_xmin(row).map_or(Version::Settled, Version::AtOrAncient)
        }
    }
}

/// Hashes the bytes of a stored row's key, because its text depends on the session.
fn hash_key(table: &Table, rules: &Rules, row: Row) -> i64 {
    let key = table.columns().filter(|column| rules.is_key(column));
    let images = key.map(|column| column.image(row.datum(column.number)));
    stable_hash(table.oid().to_u32(), images).cast_signed()
}
