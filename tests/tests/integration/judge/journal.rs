//! The table without a key, and its model: every row occurs as often as it was written, less its removals.
//!
//! All versions of an entry share an `id`. An entry is contested if two nodes have removed the same row of it.

use super::model::Version;
use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};

/// How often each `(id, version)` occurs.
pub type Counts = BTreeMap<(Version, Version), i64>;

pub const COLUMNS: &str = "id int, version int, previous int, note json";

/// Statements choose among so many of the newest entries.
const RECENT: Version = 8;

#[derive(Default)]
pub struct Journal {
    counts: Counts,
    last_id: Version,
    last_version: Version,
}

impl Journal {
    /// A statement that returns `[id, removed version, written version]` for each row.
    pub fn statement(&mut self, table: &str, random: &mut StdRng) -> String {
        self.last_version += 1;
        let version = self.last_version;
        let id = self.last_id.saturating_sub(random.random_range(0..RECENT));
        let written = "returning json_build_array(id, previous, version);";
        match random.random_range(0..100) {
            0..20 => {
                self.last_id += 1;
                let (id, copies) = (self.last_id, random.random_range(1..=2));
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
            _ => String::new(),
        }
    }

    /// Takes the rows that a committed statement has returned.
    pub fn record(&mut self, rows: impl IntoIterator<Item = String>) -> Result<()> {
        count(&mut self.counts, rows)
    }

    /// The entries that are not contested, and wrong in `found`.
    pub fn wrong_entries(&self, found: &Counts) -> BTreeSet<Version> {
        let is_contested = |id: &Version| {
            self.counts
                .iter()
                .any(|(row, count)| row.0 == *id && *count < 0)
        };
        let rows = self.counts.keys().chain(found.keys());
        let wrong =
            rows.filter(|row| self.counts.get(row).unwrap_or(&0) != found.get(row).unwrap_or(&0));
        wrong
            .map(|row| row.0)
            .filter(|id| !is_contested(id))
            .collect()
    }
}

/// Adds rows in the format of [`Journal::statement`].
pub fn count(counts: &mut Counts, rows: impl IntoIterator<Item = String>) -> Result<()> {
    for text in rows {
        let (id, removed, written): (Version, Option<Version>, Option<Version>) =
            serde_json::from_str(&text)?;
        for (version, change) in [(removed, -1), (written, 1)] {
            if let Some(version) = version {
                *counts.entry((id, version)).or_default() += change;
            }
        }
    }
    Ok(())
}
