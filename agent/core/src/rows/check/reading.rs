//! Reads the states of rows on all nodes, in batches.

use super::{ComparisonFailure, Rows};
use crate::ids::NodeId;
use crate::rows::departing::hide_stale_rows;
use crate::rows::rule::{RowResolution, depends_on_deletes, resolve_row};
use crate::rows::{ReadTime, RowState};
use crate::verify::{Key, split_into_batches};
use futures_util::future::{Either, try_join_all};
use std::collections::BTreeMap;

/// The number of batches that are read concurrently. For each batch a node reads its own deletes from the WAL, and
/// concurrent batches share one reading.
pub(super) const BATCHES_AT_ONCE: usize = 4;

/// The time and the result of each node's reading.
type RowReading = (Vec<ReadTime>, Vec<RowState>);

/// Whether a reading has to have each node's latest deletes.
#[derive(Clone, Copy)]
enum Deletes {
    Required,
    Optional,
}

/// Reads the deletes only for equal rows that a delete could still remove. Rows that differ are read again anyway.
pub(super) async fn read_with_few_deletes<H: Rows>(
    host: &H,
    table: &str,
    keys: &[Key],
) -> Result<BTreeMap<Key, RowReading>, ComparisonFailure> {
    let nodes = host.nodes();
    let mut rows = read_batches(host, table, keys, Deletes::Optional).await?;
    let is_doubtful = |states: &[RowState]| {
        resolve_row(&nodes, states) == RowResolution::Equal && depends_on_deletes(&nodes, states)
    };
    let doubtful = rows.iter().filter(|(_, (_, states))| is_doubtful(states));
    let doubtful: Vec<Key> = doubtful.map(|(key, _)| key.clone()).collect();
    rows.extend(read_rows(host, table, &doubtful).await?);
    Ok(rows)
}

pub(in crate::rows) async fn read_rows<H: Rows>(
    host: &H,
    table: &str,
    keys: &[Key],
) -> Result<BTreeMap<Key, RowReading>, ComparisonFailure> {
    read_batches(host, table, keys, Deletes::Required).await
}

async fn read_batches<H: Rows>(
    host: &H,
    table: &str,
    keys: &[Key],
    deletes: Deletes,
) -> Result<BTreeMap<Key, RowReading>, ComparisonFailure> {
    let mut sightings = BTreeMap::new();
    for some in split_into_batches(keys).chunks(BATCHES_AT_ONCE) {
        let reads = some
            .iter()
            .map(|batch| read_batch(host, table, batch, deletes));
        sightings.extend(try_join_all(reads).await?.into_iter().flatten());
    }
    Ok(sightings)
}

async fn read_batch<H: Rows>(
    host: &H,
    table: &str,
    batch: &[Key],
    deletes: Deletes,
) -> Result<Vec<(Key, RowReading)>, ComparisonFailure> {
    let nodes = host.nodes();
    let read = |node: NodeId| match deletes {
        Deletes::Required => Either::Left(host.read_states(node, table, batch)),
        Deletes::Optional => Either::Right(host.read_versions(node, table, batch)),
    };
    let all = try_join_all(nodes.iter().copied().map(read)).await?;
    let moments: Vec<ReadTime> = all.iter().map(|(moment, _)| *moment).collect();
    let one = |(index, key): (usize, &Key)| {
        let seen = all.iter().map(|(_, states)| states.get(index).copied());
        let seen: Option<Vec<RowState>> = seen.collect();
        let mut states = seen.ok_or_else(|| {
            ComparisonFailure("a node answered for fewer rows than requested".to_owned())
        })?;
        hide_stale_rows(&nodes, &mut states);
        Ok((key.clone(), (moments.clone(), states)))
    };
    batch.iter().enumerate().map(one).collect()
}
