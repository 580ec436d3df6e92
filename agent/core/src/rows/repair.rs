//! Repairs rows that differ: each node gets the winning version.
//!
//! Must not decide which version is right: `rule` does.

use super::check::{CheckedTable, ComparisonFailure, Repair, RepairOutcome, RightVersion, Rows};
use super::collision::{BlockedRepair, Resolution, resolve_collision};
use super::collision_lease::{CollisionLease, request_lease};
use super::lockstep::Lockstep;
use super::rule::RowResolution;
use super::{ANY_VERSION, LARGE_ORDER_MAX, ORDER_MAX, ReadTime, RowState, Version};
use crate::deadline::Patience;
use crate::verify::{Key, split_into_batches};
use futures_util::future::{join_all, try_join_all};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A row that is not the same everywhere, and what is to be done about it.
pub(super) struct DivergentRow {
    pub(super) key: Key,
    pub(super) read_at: Vec<ReadTime>,
    pub(super) states: Vec<RowState>,
    pub(super) resolution: RowResolution,
    /// If it is still being written: the places of the only nodes that are repaired.
    pub(super) behind: Option<Vec<usize>>,
}

impl DivergentRow {
    /// The version that stays, and where it is held.
    pub(super) fn winner(&self) -> Option<(usize, Version)> {
        match self.resolution {
            RowResolution::Stays(index, _) => Some((index, self.states.get(index)?.row?)),
            RowResolution::Goes(_) | RowResolution::Equal => None,
        }
    }

    fn rule(&self) -> String {
        match self.resolution {
            RowResolution::Stays(_, reason) | RowResolution::Goes(reason) => reason.to_string(),
            RowResolution::Equal => String::new(),
        }
    }
}

/// Has every node repair what is wrong there. Returns each repair with its node's index and its outcome.
async fn order_batch<H: Rows>(
    host: &H,
    table: &str,
    wrong: &[DivergentRow],
) -> Result<Vec<(usize, Repair, RepairOutcome)>, ComparisonFailure> {
    let values = fetch_winners(host, table, wrong).await?;
    let keys = wrong.iter().map(|one| one.key.clone());
    let (large, keys): (Vec<Key>, Vec<Key>) = keys.partition(|key| {
        let right = values.get(key);
        right.is_some_and(|right| right.order_max() > ORDER_MAX)
    });
    for (keys, valid) in [(keys, ORDER_MAX), (large, LARGE_ORDER_MAX)] {
        if !keys.is_empty() {
            host.ordering(table, &keys, host.patience().limit(valid))
                .await?;
        }
    }
    let nodes = host.nodes();
    let orders = nodes.iter().enumerate().map(|(index, node)| {
        let repairs = repairs_for_node(wrong, &values, index, host.patience());
        async move {
            let done = if repairs.is_empty() {
                None
            } else {
                host.repair(*node, table, &repairs).await.ok()
            };
            // A node that did not answer may have repaired some, so all are checked again.
            let done = done
                .filter(|done| done.len() == repairs.len())
                .unwrap_or_else(|| vec![RepairOutcome::Raced; repairs.len()]);
            let pairs = repairs.into_iter().zip(done);
            pairs.map(move |(repair, outcome)| (index, repair, outcome))
        }
    });
    Ok(join_all(orders).await.into_iter().flatten().collect())
}

/// Repairs the rows in concurrent batches, and then resolves their collisions. Returns `None` if there were none, and otherwise whether
/// this node got the table's lease, which the caller must then release.
pub(super) async fn repair_all<H: Rows>(
    host: &H,
    table: &str,
    wrong: &[DivergentRow],
    round: &mut CheckedTable,
) -> Result<Option<bool>, ComparisonFailure> {
    let keys = Vec::from_iter(wrong.iter().map(|one| one.key.clone()));
    let (mut rest, mut orders) = (wrong, Vec::new());
    for batch in split_into_batches(&keys) {
        let rows = rest.split_off(..batch.len()).unwrap_or_default();
        orders.push(order_batch(host, table, rows));
    }
    let done: Result<Vec<_>, _> = join_all(orders).await.into_iter().collect();
    let done = done?;
    let mut outcomes: BTreeMap<&Key, Vec<(usize, &Repair, RepairOutcome)>> = BTreeMap::new();
    for (index, repair, outcome) in done.iter().flatten() {
        let list = outcomes.entry(&repair.key).or_default();
        list.push((*index, repair, outcome.clone()));
    }
    let mut collisions = Vec::new();
    for one in wrong {
        let outcomes = outcomes.remove(&one.key).unwrap_or_default();
        note_outcomes(one, &outcomes, round);
        let mut blocked = Vec::new();
        for (index, repair, outcome) in outcomes {
            if let RepairOutcome::Blocked(conflicting) = outcome {
                round.conflicting.insert(conflicting.clone());
                blocked.push(BlockedRepair {
                    node_index: index,
                    repair,
                    conflicting,
                });
            }
        }
        collisions.extend((!blocked.is_empty()).then_some((one, blocked)));
    }
    if collisions.is_empty() {
        return Ok(None);
    }
    let lease = CollisionLease::Acquire(host.patience().limit(ORDER_MAX));
    let is_granted = request_lease(host, table, lease).await?;
    if is_granted {
        resolve_all(host, table, collisions, round).await?;
    }
    Ok(Some(is_granted))
}

/// Collisions that have a row in common are resolved one after the other, and all others together.
async fn resolve_all<H: Rows>(
    host: &H,
    table: &str,
    mut collisions: Vec<(&DivergentRow, Vec<BlockedRepair<'_>>)>,
    round: &mut CheckedTable,
) -> Result<(), ComparisonFailure> {
    let lockstep = Lockstep::new(host, table);
    // Only the newest row's turn decides anything, and it saves the turns of the rows that lose to it.
    collisions.sort_by_key(|(one, _)| Reverse(one.winner().and_then(|(_, it)| it.stamp)));
    while !collisions.is_empty() {
        let mut taken = BTreeSet::new();
        let is_disjoint = |(one, blocked): &mut (&DivergentRow, Vec<BlockedRepair<'_>>)| {
            let conflicting_rows = blocked.iter().map(|it| it.conflicting.clone());
            let rows: BTreeSet<Key> = conflicting_rows.chain([one.key.clone()]).collect();
            let is_disjoint = taken.is_disjoint(&rows);
            taken.extend(rows);
            is_disjoint
        };
        let some: Vec<_> = collisions.extract_if(.., is_disjoint).collect();
        // Once the first direction of a pair is resolved, the second one is stale.
        let is_lost = |key: &Key| round.outlived.contains_key(key);
        let some: Vec<_> = some
            .into_iter()
            .filter(|(one, _)| !is_lost(&one.key))
            .collect();
        let resolutions: Vec<_> = some
            .iter()
            .map(|(one, blocked)| resolve_collision(&lockstep, table, one, blocked))
            .collect();
        let resolutions = lockstep.run(join_all(resolutions)).await;
        let (mut failed, mut unfinished) = (Ok(()), Vec::new());
        for (resolution, (one, mut blocked)) in resolutions.into_iter().zip(some) {
            match resolution {
                Ok(Resolution::Resolved { loser, winner }) => {
                    // On another node a third row may have the same value.
                    blocked.retain(|it| winner == one.key && it.conflicting != loser);
                    unfinished.extend((!blocked.is_empty()).then_some((one, blocked)));
                    round.outlived.insert(loser, winner);
                }
                Ok(Resolution::Refused(why)) => drop(round.problems.insert(one.key.clone(), why)),
                Ok(Resolution::Open) => {}
                Err(failure) => failed = Err(failure),
            }
        }
        failed?;
        collisions.splice(..0, unfinished);
    }
    Ok(())
}

fn note_outcomes(
    one: &DivergentRow,
    outcomes: &[(usize, &Repair, RepairOutcome)],
    round: &mut CheckedTable,
) {
    let done = outcomes
        .iter()
        .any(|(_, _, outcome)| *outcome == RepairOutcome::Done);
    if done {
        round.repaired.push(one.key.clone())
    } else {
        round.open.push(one.key.clone())
    }
    let problem = outcomes.iter().find_map(|(_, _, outcome)| match outcome {
        RepairOutcome::Refused(why) => Some(why.clone()),
        RepairOutcome::Done
        | RepairOutcome::Raced
        | RepairOutcome::Expired
        | RepairOutcome::Blocked(_) => None,
    });
    if let Some(problem) = problem {
        round.problems.insert(one.key.clone(), problem);
    }
}

/// Fetches the values of the winning versions that still exist.
async fn fetch_winners<H: Rows>(
    host: &H,
    table: &str,
    wrong: &[DivergentRow],
) -> Result<BTreeMap<Key, RightVersion>, ComparisonFailure> {
    let nodes = host.nodes();
    let mut wanted: BTreeMap<usize, Vec<(Key, Version)>> = BTreeMap::new();
    for one in wrong {
        if let Some((index, version)) = one.winner() {
            let token = one.behind.as_ref().map_or(version.token, |_| ANY_VERSION);
            let version = Version { token, ..version };
            let list = wanted.entry(index).or_default();
            list.push((one.key.clone(), version));
        }
    }
    let asked: Vec<_> = wanted
        .iter()
        .filter_map(|(index, versions)| {
            let tokens: Vec<(Key, u32)> =
                versions.iter().map(|(k, v)| (k.clone(), v.token)).collect();
            Some((*nodes.get(*index)?, tokens))
        })
        .collect();
    let fetched = try_join_all(
        asked
            .iter()
            .map(|(node, tokens)| host.fetch(*node, table, tokens)),
    )
    .await?;
    let mut found = BTreeMap::new();
    for (versions, contents) in wanted.into_values().zip(fetched) {
        for ((key, version), content) in versions.into_iter().zip(contents) {
            if let Some(content) = content {
                let stamp = version.stamp;
                found.insert(key, RightVersion { stamp, content });
            }
        }
    }
    Ok(found)
}

/// The repairs for the node at this index.
fn repairs_for_node(
    wrong: &[DivergentRow],
    values: &BTreeMap<Key, RightVersion>,
    index: usize,
    patience: Patience,
) -> Vec<Repair> {
    let one = |one: &DivergentRow| {
        let is_wanted = one
            .behind
            .as_ref()
            .is_none_or(|behind| behind.contains(&index));
        let state = one.states.get(index);
        let held = state.filter(|it| is_wanted && it.is_compared())?.row;
        let right = match one.winner() {
            Some((_, version)) if held.map(|row| row.hash) == Some(version.hash) => return None,
            Some(_) => Some(values.get(&one.key)?.clone()),
            None => {
                held?;
                None
            }
        };
        Some(Repair {
            key: one.key.clone(),
            seen: held.map(|row| row.token),
            right,
            rule: one.rule(),
            read_at: *one.read_at.get(index)?,
            collision: None,
            patience,
        })
    };
    wrong.iter().filter_map(one).collect()
}
