//! Gives all nodes the right number of copies of each row that differs.

use super::{CountRepair, KeylessTable};
use crate::quorum::is_majority;
use crate::rows::RowValues;
use crate::verify::ComparisonFailure;
use std::collections::BTreeMap;

/// How often the chosen node has the row, or else more than half of the nodes. Equal rows have no age that could decide.
#[must_use]
pub fn right_count(counts: &[u64], chosen: Option<usize>) -> Option<u64> {
    let has_majority = |count: &&u64| {
        is_majority(
            counts.iter().filter(|other| other == count).count(),
            counts.len(),
        )
    };
    chosen
        .map_or_else(|| counts.iter().find(has_majority), |node| counts.get(node))
        .copied()
}

/// The values of some of these rows, each from the first node that has it.
pub async fn fetch_contents<T: KeylessTable>(
    table: &T,
    rows: &BTreeMap<u64, Vec<u64>>,
) -> Result<BTreeMap<u64, RowValues>, ComparisonFailure> {
    let mut found = BTreeMap::new();
    for node in 0..table.nodes() {
        let held = rows
            .iter()
            .filter(|(_, counts)| counts.iter().position(|count| *count > 0) == Some(node));
        let hashes: Vec<u64> = held.map(|(hash, _)| *hash).collect();
        if !hashes.is_empty() {
            found.extend(table.contents(node, &hashes).await?);
        }
    }
    Ok(found)
}

/// Orders the repairs. Only another comparison shows their effect.
pub async fn repair_keyless<T: KeylessTable>(
    table: &T,
    different: &BTreeMap<u64, Vec<u64>>,
    chosen: Option<usize>,
) -> Result<(), ComparisonFailure> {
    // Removals come first: they free unique values.
    for is_due in [u64::gt, u64::lt] {
        let mut open = different.clone();
        open.retain(|_, counts| {
            right_count(counts, chosen)
                .is_some_and(|right| counts.iter().any(|seen| is_due(seen, &right)))
        });
        loop {
            let found = fetch_contents(table, &open).await?.into_iter();
            let rows: Vec<_> = found
                .filter_map(|(hash, values)| Some((hash, values, open.remove(&hash)?)))
                .collect();
            if rows.is_empty() {
                break;
            }
            for node in 0..table.nodes() {
                let orders = rows.iter().filter_map(|(hash, values, counts)| {
                    let (seen, right) = (*counts.get(node)?, right_count(counts, chosen)?);
                    is_due(&seen, &right).then(|| CountRepair {
                        hash: *hash,
                        values: values.clone(),
                        seen,
                        right,
                    })
                });
                table.repair(node, orders.collect()).await?;
            }
        }
    }
    Ok(())
}
