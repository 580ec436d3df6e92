//! Divides the buckets that differ until single rows are left, and tells those from rows that were only late.

use super::{Bucket, BucketQuery, HASH_BITS, KeylessTable};
use crate::verify::ComparisonFailure;
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};

/// Buckets of one answer, and the differing rows at which a comparison ends.
const BUCKETS_MAX: u64 = 50_000;

/// The first question divides a table into 32,768 buckets.
const FIRST_BITS: u32 = 15;

/// Later ones divide a bucket into 256.
const STEP_BITS: u32 = 8;

/// How often rows are counted again, each time behind a new fence.
const RECOUNTS: u32 = 8;

/// The outcome of a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CountedRows {
    /// The rows of the node that has most.
    pub rows: u64,
    /// Each node's count of every differing row, by the row's hash.
    pub different: BTreeMap<u64, Vec<u64>>,
    /// Rows whose counts differed in another way each time.
    pub undecided: Vec<u64>,
    /// Has the comparison ended early, because too many rows differ?
    pub cut_short: bool,
}

/// Compares the table while it is written to.
pub async fn compare_keyless<T: KeylessTable>(table: &T) -> Result<CountedRows, ComparisonFailure> {
    table.fence().await?;
    let shift = HASH_BITS - FIRST_BITS;
    let all = read_buckets(
        table,
        &BucketQuery {
            parents: vec![0],
            parent_shift: HASH_BITS,
            shift,
        },
    )
    .await?;
    let rows = all
        .iter()
        .map(|one| one.values().map(|bucket| bucket.rows).sum())
        .max()
        .unwrap_or(0);
    let (mut open, mut candidates) = (
        divide_buckets(unequal_buckets(&all), shift),
        BTreeMap::new(),
    );
    while let Some(query) = open.pop_if(|_| (candidates.len() as u64) < BUCKETS_MAX) {
        let found = unequal_buckets(&read_buckets(table, &query).await?);
        match query.shift {
            0 => candidates.extend(found.into_keys().map(|hash| (hash, Vec::new()))),
            shift => open.extend(divide_buckets(found, shift)),
        }
    }
    let mut different = BTreeMap::new();
    for _ in 0..RECOUNTS {
        if candidates.is_empty() {
            break;
        }
        table.fence().await?;
        let query = BucketQuery::for_rows(candidates.keys().copied().collect());
        let found = unequal_buckets(&read_buckets(table, &query).await?).into_iter();
        let (stable, changed): (BTreeMap<_, _>, _) =
            found.partition(|(hash, counts)| candidates.get(hash) == Some(counts));
        different.extend(stable);
        candidates = changed;
    }
    Ok(CountedRows {
        rows,
        different,
        undecided: candidates.into_keys().collect(),
        cut_short: !open.is_empty(),
    })
}

async fn read_buckets<T: KeylessTable>(
    table: &T,
    query: &BucketQuery,
) -> Result<Vec<BTreeMap<u64, Bucket>>, ComparisonFailure> {
    try_join_all((0..table.nodes()).map(|node| table.buckets(node, query))).await
}

/// The buckets that differ, with the number of their rows on each node.
fn unequal_buckets(all: &[BTreeMap<u64, Bucket>]) -> BTreeMap<u64, Vec<u64>> {
    let ids: BTreeSet<u64> = all.iter().flat_map(BTreeMap::keys).copied().collect();
    let differs = |id: &u64| {
        all.windows(2)
            .any(|pair| pair[0].get(id) != pair[1].get(id))
    };
    let counts = |id| {
        all.iter()
            .map(|one| one.get(&id).map_or(0, |bucket| bucket.rows))
            .collect()
    };
    ids.into_iter()
        .filter(differs)
        .map(|id| (id, counts(id)))
        .collect()
}

/// The questions about the parts of these buckets. Small ones are divided into single rows.
fn divide_buckets(buckets: BTreeMap<u64, Vec<u64>>, parent_shift: u32) -> Vec<BucketQuery> {
    let mut batches: BTreeMap<(u32, u64), Vec<u64>> = BTreeMap::new();
    let mut parts = 0;
    for (id, counts) in buckets {
        let rows = counts.into_iter().max().unwrap_or(0);
        let shift = if rows > 1 << STEP_BITS {
            parent_shift.saturating_sub(STEP_BITS)
        } else {
            0
        };
        parts += rows.min(1 << STEP_BITS);
        batches
            .entry((shift, parts / BUCKETS_MAX))
            .or_default()
            .push(id);
    }
    batches
        .into_iter()
        .map(|((shift, _), parents)| BucketQuery {
            parents,
            parent_shift,
            shift,
        })
        .collect()
}
