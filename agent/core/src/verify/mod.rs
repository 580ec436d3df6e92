//! Compares a table on all nodes while they serve writes.
//!
//! Ranges of the primary key are hashed where their rows are; a range that differs is narrowed down to rows. Rows in
//! transit look like differences. So each candidate is read again after a fence has passed on every edge, and counts
//! only if two consecutive readings agree.
//!
//! Must not know how a range is hashed, and must not write to any table.

mod batch;
mod host;
mod orphans;
mod report;
mod structure;
#[cfg(test)]
mod structure_tests;
#[cfg(test)]
mod tests;
mod uncompared;

pub use batch::{KEYS_MAX, split_into_batches};
pub use host::{ComparisonFailure, Digest, Key, Range, RowHash, Tables};
pub use orphans::{OrphanRows, Orphans, OrphansFound, OrphansReport};
pub use report::{
    ComparisonReport, ComparisonRequest, ComparisonResult, ComparisonUpdate, DifferentObject,
    DifferentRow, RepairMode, StructureReport, TableReport,
};
pub use structure::{
    Definition, ObjectDifference, ObjectName, ObjectPage, StructureOutcome, Structures,
    compare_structure,
};
pub use uncompared::{Uncompared, UncomparedReport};

use crate::ids::NodeId;
use futures_util::future::{try_join, try_join_all};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Rows of one range that is hashed as a whole: they take some 20 ms, ten times what asking does.
pub const RANGE_ROWS: u64 = 50_000;

/// A range with no more rows than this on any node is compared row by row.
const LEAF_ROWS: u64 = 500;

/// Into how many parts a larger range is cut.
const PARTS: u64 = 20;

/// Ranges that are narrowed side by side, so that they share round trips.
const RANGES_AT_ONCE: usize = 24;

/// The number of tables that are compared concurrently.
pub const TABLES_AT_ONCE: usize = 24;

/// How often a range is cut again before it is said to change too fast.
const CUTS_MAX: u32 = 64;

/// The maximum number of candidate keys. With more the nodes differ in general, and nobody reads them all.
pub const QUEUED_KEYS_MAX: usize = 10_000;

/// The number of times that candidates are read, each time after a new fence.
const READINGS_MAX: u32 = 8;

/// A row on each node, in the order of [`Tables::nodes`]; `None` where there is none.
pub type HashesByNode = Vec<Option<RowHash>>;

/// A row that is not the same on all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The primary key.
    pub key: Key,
    /// The row on each node, in the order of [`Tables::nodes`].
    pub held: HashesByNode,
}

/// The result for one table.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TableOutcome {
    /// Rows that were compared: of each range those of the node that has most.
    pub rows: u64,
    /// Rows that differ, by key.
    pub different: Vec<Difference>,
    /// Keys that differed in another way at each reading, because they are being written.
    pub undecided: Vec<Key>,
    /// Was the comparison ended early, because too many rows differ?
    pub cut_short: bool,
}

/// The longest rest between two ranges.
const REST_MAX: Duration = Duration::from_secs(5);

/// The factor by which pauses grow on a machine whose processors are saturated.
const BUSY_RESTS: f64 = 19.0;

/// How long to rest after a range that took so long: as long on a machine that has processors to
/// spare, and nineteen times that, so that it takes a twentieth of the time, where somebody always
/// waits for one. `waiting` is the share of the time in which somebody does, 0 to 1.
#[must_use]
pub fn throttle_pause(worked: Duration, waiting: f64) -> Duration {
    let times = 1.0 + (BUSY_RESTS - 1.0) * waiting.clamp(0.0, 1.0);
    worked.min(REST_MAX).mul_f64(times).min(REST_MAX)
}

/// How far the comparison of a table has come. A stored one lets a comparison resume.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ComparisonProgress {
    /// Everything up to this key was compared; `None` at the table's beginning.
    pub after: Option<Key>,
    /// Was everything compared? The candidates still have to be read again.
    pub ended: bool,
    /// Rows that were compared: of each range those of the node that has most.
    pub rows: u64,
    /// Keys of rows that were not the same everywhere.
    #[serde(rename = "suspects")]
    pub candidates: BTreeSet<Key>,
}

/// Compares one table, from where `done` says on; after a failure `done` says how far it has come.
pub async fn verify_table<H: Tables>(
    host: &H,
    table: &str,
    done: &mut ComparisonProgress,
) -> Result<TableOutcome, ComparisonFailure> {
    by_ranges(host, table, RANGE_ROWS, done).await
}

async fn by_ranges<H: Tables>(
    host: &H,
    table: &str,
    range_rows: u64,
    done: &mut ComparisonProgress,
) -> Result<TableOutcome, ComparisonFailure> {
    if !done.ended {
        scan_ranges(host, table, range_rows, done).await?;
    }
    let cut_short = done.candidates.len() > QUEUED_KEYS_MAX;
    let kept = done
        .candidates
        .iter()
        .take(QUEUED_KEYS_MAX)
        .cloned()
        .collect();
    let (different, undecided) = confirm_differences(host, table, kept).await?;
    Ok(TableOutcome {
        rows: done.rows,
        different,
        undecided,
        cut_short,
    })
}

/// Hashes range after range, until the table's end or until too much differs.
async fn scan_ranges<H: Tables>(
    host: &H,
    table: &str,
    range_rows: u64,
    done: &mut ComparisonProgress,
) -> Result<(), ComparisonFailure> {
    let mut range = next_range(host, table, done.after.clone(), range_rows).await?;
    loop {
        // The next range is found while this one is hashed.
        let (hashed, next) = try_join(digest_range(host, table, &range), async {
            match &range.upto {
                Some(end) => next_range(host, table, Some(end.clone()), range_rows)
                    .await
                    .map(Some),
                None => Ok(None),
            }
        })
        .await?;
        let (most, alike) = hashed;
        if !alike {
            narrow_range(host, table, range.clone(), &mut done.candidates).await?;
        }
        done.rows = done.rows.saturating_add(most);
        done.ended = range.upto.is_none();
        if range.upto.is_some() {
            done.after = range.upto;
        }
        host.compared(table, done);
        match next {
            Some(next) if done.candidates.len() <= QUEUED_KEYS_MAX => range = next,
            Some(_) | None => return Ok(()),
        }
        host.rest().await;
    }
}

async fn next_range<H: Tables>(
    host: &H,
    table: &str,
    after: Option<Key>,
    rows: u64,
) -> Result<Range, ComparisonFailure> {
    let open = Range { after, upto: None };
    let upto = host.bound(host.me(), table, &open, rows).await?;
    Ok(Range { upto, ..open })
}

/// Hashes a range everywhere. Returns the rows of the node that has most, and whether all agree.
async fn digest_range<H: Tables>(
    host: &H,
    table: &str,
    range: &Range,
) -> Result<(u64, bool), ComparisonFailure> {
    let nodes = host.nodes();
    let digests = try_join_all(nodes.iter().map(|n| host.digest(*n, table, range))).await?;
    let most = digests.iter().map(|digest| digest.rows).max().unwrap_or(0);
    let alike = digests.windows(2).all(|pair| pair[0] == pair[1]);
    Ok((most, alike))
}

/// Cuts a range that differs into smaller ones, until the rows themselves can be compared.
async fn narrow_range<H: Tables>(
    host: &H,
    table: &str,
    whole: Range,
    candidates: &mut BTreeSet<Key>,
) -> Result<(), ComparisonFailure> {
    let mut open = vec![(whole, 0)];
    while !open.is_empty() && candidates.len() <= QUEUED_KEYS_MAX {
        let some = open.split_off(open.len().saturating_sub(RANGES_AT_ONCE));
        let examined = some
            .iter()
            .map(|(range, _)| examine_range(host, table, range));
        for (found, (_, cuts)) in try_join_all(examined).await?.into_iter().zip(&some) {
            match found {
                Examined::Keys(keys) => candidates.extend(keys),
                Examined::Parts(_) if *cuts == CUTS_MAX => {
                    return Err(ComparisonFailure(format!(
                        "{table} grows faster than its ranges can be compared; try again when there are fewer \
                         writes: pgaa-agent verify {table}"
                    )));
                }
                Examined::Parts(parts) => {
                    open.extend(parts.into_iter().map(|part| (part, cuts + 1)));
                }
            }
        }
        if candidates.len() > QUEUED_KEYS_MAX {
            host.drain(table, candidates).await?;
        }
    }
    Ok(())
}

/// The result of hashing a range.
enum Examined {
    /// These rows differ.
    Keys(BTreeSet<Key>),
    /// It differs, and has too many rows to compare each.
    Parts(Vec<Range>),
}

async fn examine_range<H: Tables>(
    host: &H,
    table: &str,
    range: &Range,
) -> Result<Examined, ComparisonFailure> {
    let nodes = host.nodes();
    let digests = try_join_all(nodes.iter().map(|n| host.digest(*n, table, range))).await?;
    if digests.windows(2).all(|pair| pair[0] == pair[1]) {
        return Ok(Examined::Keys(BTreeSet::new()));
    }
    let most = digests.iter().map(|digest| digest.rows).max().unwrap_or(0);
    if most <= LEAF_ROWS {
        return Ok(Examined::Keys(differing_keys(host, table, range).await?));
    }
    // Each bound is a call, so this node cuts the range if it has nearly all its rows.
    let counts = nodes.iter().zip(digests.iter().map(|digest| digest.rows));
    let cutter = counts
        .max_by_key(|(node, rows)| (**node == host.me() && *rows >= most - most / 20, *rows))
        .map_or(host.me(), |(node, _)| *node);
    let step = most.div_ceil(PARTS).max(LEAF_ROWS * 9 / 10);
    Ok(Examined::Parts(
        split_range(host, cutter, table, range, step).await?,
    ))
}

/// Parts of a range with `step` rows each on `node`.
async fn split_range<H: Tables>(
    host: &H,
    node: NodeId,
    table: &str,
    range: &Range,
    step: u64,
) -> Result<Vec<Range>, ComparisonFailure> {
    let mut parts = Vec::new();
    let mut rest = range.clone();
    // A node that writes meanwhile has a few parts more; the last one holds whatever is left.
    for _ in 0..2 * PARTS {
        let Some(bound) = host.bound(node, table, &rest, step).await? else {
            break;
        };
        let after = rest.after.replace(bound.clone());
        parts.push(Range {
            after,
            upto: Some(bound),
        });
    }
    parts.push(rest);
    Ok(parts)
}

/// The keys of a small range that aren't the same everywhere.
async fn differing_keys<H: Tables>(
    host: &H,
    table: &str,
    range: &Range,
) -> Result<BTreeSet<Key>, ComparisonFailure> {
    let nodes = host.nodes();
    let all = try_join_all(nodes.iter().map(|n| host.rows(*n, table, range))).await?;
    Ok(unequal_rows(all).into_keys().collect())
}

/// Rows that aren't the same everywhere, with what each node holds.
fn unequal_rows(all: Vec<BTreeMap<Key, RowHash>>) -> BTreeMap<Key, HashesByNode> {
    let keys: BTreeSet<&Key> = all.iter().flat_map(BTreeMap::keys).collect();
    let sightings = keys.into_iter().map(|key| {
        let sighting: HashesByNode = all.iter().map(|rows| rows.get(key).copied()).collect();
        (key.clone(), sighting)
    });
    sightings
        .filter(|(_, sighting)| sighting.windows(2).any(|pair| pair[0] != pair[1]))
        .collect()
}

/// Separates differences from rows that were in transit.
async fn confirm_differences<H: Tables>(
    host: &H,
    table: &str,
    candidates: Vec<Key>,
) -> Result<(Vec<Difference>, Vec<Key>), ComparisonFailure> {
    let mut open: BTreeMap<Key, Option<HashesByNode>> =
        candidates.into_iter().map(|key| (key, None)).collect();
    let mut different = Vec::new();
    for _ in 0..READINGS_MAX {
        if open.is_empty() {
            break;
        }
        host.fence().await?;
        let keys: Vec<Key> = open.keys().cloned().collect();
        let mut seen = BTreeMap::new();
        for batch in split_into_batches(&keys) {
            let nodes = host.nodes();
            let all =
                try_join_all(nodes.iter().map(|n| host.read_hashes(*n, table, batch))).await?;
            seen.extend(unequal_rows(all));
        }
        for (key, before) in std::mem::take(&mut open) {
            match seen.remove(&key) {
                None => {}
                Some(held) if before.as_ref() == Some(&held) => {
                    different.push(Difference { key, held });
                }
                Some(held) => {
                    open.insert(key, Some(held));
                }
            }
        }
    }
    different.sort_by(|one, other| one.key.cmp(&other.key));
    Ok((different, open.into_keys().collect()))
}
