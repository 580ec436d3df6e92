//! The table without a key, and its model: every row occurs as often as it was written, less its removals.
//!
//! All versions of an entry share an `id`. An entry is contested if two nodes have removed the same row of it.

use super::model::Version;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};

/// How often each `(id, version)` occurs.
pub type Counts = BTreeMap<(Version, Version), i64>;

/// The `id`, the removed version and the written version of one row.
pub type Change = (Version, Option<Version>, Option<Version>);

pub const COLUMNS: &str = "id int, version int, previous int, note json";

/// Statements choose among so many of the newest entries.
const RECENT: Version = 8;

#[derive(Default)]
pub struct Journal {
    last_id: Version,
    last_version: Version,
}

impl Journal {
    /// An entry, and a statement for it that returns a [`Change`] for each row. Half of the time none.
    pub fn statement(&mut self, table: &str, random: &mut StdRng) -> Option<(Version, String)> {
        self.last_version += 1;
        let version = self.last_version;
        let mut id = self.last_id.saturating_sub(random.random_range(0..RECENT));
        let written = "returning json_build_array(id, previous, version);";
        let sql = match random.random_range(0..100) {
            0..20 => {
                self.last_id += 1;
                id = self.last_id;
                let copies = random.random_range(1..=2);
                format!(
                    "insert into {table} select {id}, {version} from generate_series(1, {copies}) {written}"
                )
            }
            20..40 => format!(
                "update {table} set version = {version}, previous = version, note = '[ 1]' where id = {id} {written}"
            ),
            40..50 => format!(
                "delete from {table} where id = {id} returning json_build_array(id, version, null);"
            ),
            _ => return None,
        };
        Some((id, sql))
    }
}

/// The query that returns each row as the [`Change`] that inserts it.
pub fn query(table: &str) -> String {
    format!("select json_build_array(id, null, version) from {table}")
}

/// The entries that are not contested, and wrong in `found`.
pub fn wrong_entries(expected: &Counts, found: &Counts) -> BTreeSet<Version> {
    let is_contested = |id: &Version| {
        expected
            .iter()
            .any(|(row, count)| row.0 == *id && *count < 0)
    };
    let rows = expected.keys().chain(found.keys());
    let wrong = rows.filter(|row| expected.get(row) != found.get(row));
    wrong
        .map(|row| row.0)
        .filter(|id| !is_contested(id))
        .collect()
}

/// The rows that remain after these changes.
pub fn count<'a>(changes: impl IntoIterator<Item = &'a Change>) -> Counts {
    let mut counts = Counts::new();
    for &(id, removed, written) in changes {
        for (version, change) in [(removed, -1), (written, 1)] {
            if let Some(version) = version {
                *counts.entry((id, version)).or_default() += change;
            }
        }
    }
    counts.retain(|_, count| *count != 0);
    counts
}
