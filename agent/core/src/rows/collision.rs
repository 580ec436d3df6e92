//! Two rows with one unique value: the newer one keeps it. The other returns to its version from before it got the
//! value, and is removed only if it has none.
//!
//! Applications may keep writing both. So a node carries the decision out for any version of the loser that still has the value.

use super::check::{
    Collision, ComparisonFailure, Repair, RepairOutcome, RightVersion, Rows, Winner, read_rows,
};
use super::collision_rule::wins_collision;
use super::repair::DivergentRow;
use super::rule::{RowResolution, deleted_later, resolve_row};
use super::{
    ANY_VERSION, OLDER_CONFLICTING_ROW, ReadTime, RowState, STALE_CONFLICTING_ROW, Stamp,
    UNDONE_UPDATE, Version,
};
use crate::ids::NodeId;
use crate::verify::Key;
use futures_util::future::{try_join, try_join_all};

/// A larger winner doesn't travel with the order for the loser.
const WINNER_BYTES_MAX: usize = 1 << 20;

/// A row as all nodes hold it.
struct ObservedRow {
    key: Key,
    read_at: Vec<ReadTime>,
    states: Vec<RowState>,
    resolution: RowResolution,
    /// If it is known to be changing: the places of the nodes that have missed that. All others only lag.
    behind: Option<Vec<usize>>,
}

impl ObservedRow {
    async fn read<H: Rows>(
        host: &H,
        table: &str,
        key: &Key,
    ) -> Result<ObservedRow, ComparisonFailure> {
        let mut found = read_rows(host, table, std::slice::from_ref(key)).await?;
        let (read_at, states) = found.remove(key).unwrap_or_default();
        let resolution = resolve_row(&host.nodes(), &states);
        Ok(ObservedRow {
            key: key.clone(),
            read_at,
            states,
            resolution,
            behind: None,
        })
    }

    /// Reads it again. A fence must have passed since the last reading.
    async fn read_again<H: Rows>(
        &self,
        host: &H,
        table: &str,
    ) -> Result<ObservedRow, ComparisonFailure> {
        let mut again = ObservedRow::read(host, table, &self.key).await?;
        if !again.has_versions(&self.states) {
            let newest = |it: &ObservedRow| it.versions().map(|(_, row)| row.stamp).max();
            let arrived = newest(self).min(newest(&again));
            let is_behind = |index: &usize| again.version_at(*index).map(|row| row.stamp) < arrived;
            again.behind = Some((0..again.states.len()).filter(is_behind).collect());
        }
        Ok(again)
    }

    fn has_versions(&self, states: &[RowState]) -> bool {
        self.states
            .iter()
            .map(|one| one.row)
            .eq(states.iter().map(|one| one.row))
    }

    fn version_at(&self, index: usize) -> Option<Version> {
        self.states.get(index)?.row
    }

    fn versions(&self) -> impl Iterator<Item = (usize, Version)> {
        (0..self.states.len()).filter_map(|index| Some((index, self.version_at(index)?)))
    }

    /// The version that is right, and where it is held.
    fn winning_version(&self) -> Option<(usize, Version)> {
        match self.resolution {
            _ if self.behind.is_some() => self.versions().max_by_key(|(_, row)| row.stamp),
            RowResolution::Equal => self.versions().max_by_key(|(_, row)| row.stamp),
            RowResolution::Stays(index, _) => Some((index, self.version_at(index)?)),
            RowResolution::Goes(_) => None,
        }
    }

    fn stamp(&self) -> Option<Stamp> {
        self.winning_version()?.1.stamp
    }

    fn is_right_at(&self, index: usize) -> bool {
        let right = self.winning_version().map(|(_, row)| row.hash);
        self.version_at(index)
            .is_some_and(|row| match &self.behind {
                Some(behind) => !behind.contains(&index),
                None => Some(row.hash) == right,
            })
    }

    /// Replaces or removes the row on one node, if it is still what was seen there. `winner` is what it has lost to.
    async fn overwrite<H: Rows>(
        &self,
        host: &H,
        table: &str,
        index: usize,
        right: Option<RightVersion>,
        winner: Option<&CollisionWinner<'_>>,
    ) -> Result<RepairOutcome, ComparisonFailure> {
        let node = host.nodes().get(index).copied();
        let (Some(node), Some(held), Some(read_at)) =
            (node, self.version_at(index), self.read_at.get(index))
        else {
            return Ok(RepairOutcome::Raced);
        };
        let rule = match (winner, &right) {
            (None, _) => STALE_CONFLICTING_ROW,
            (Some(_), None) => OLDER_CONFLICTING_ROW,
            (Some(_), Some(_)) => UNDONE_UPDATE,
        };
        // A version that was written meanwhile may no longer have the value.
        let may_be_newer =
            held.stamp > self.stamp() || self.behind.is_some() && self.is_right_at(index);
        let replacement = winner.and_then(|winner| winner.replacement_at(index, may_be_newer));
        let seen = replacement.as_ref().map_or(held.token, |_| ANY_VERSION);
        let collision = winner
            .filter(|_| replacement.is_some() || self.is_right_at(index))
            .map(|winner| Collision {
                winner: winner.row.key.clone(),
                lost_us: self.stamp().map_or(0, |stamp| stamp.at_us),
                replacement,
            });
        let repair = Repair {
            key: self.key.clone(),
            seen: Some(seen),
            right,
            rule: rule.to_owned(),
            read_at: *read_at,
            collision,
            patience: host.patience(),
        };
        // That queues the row, so the next round finishes what an interruption leaves.
        host.ordering(table, std::slice::from_ref(&self.key), repair.order_max())
            .await?;
        let outcome = host.repair(node, table, &[repair]).await?.pop();
        Ok(outcome.unwrap_or(RepairOutcome::Raced))
    }
}

/// A repair has failed on a node, because another row has its unique value.
pub(super) struct BlockedRepair<'a> {
    /// The node.
    pub(super) node_index: usize,
    pub(super) repair: &'a Repair,
    /// The other row.
    pub(super) conflicting: Key,
}

/// The row that keeps the value.
struct CollisionWinner<'a> {
    row: &'a ObservedRow,
    /// The repairs that the loser has blocked, if they can travel with the orders for the loser.
    blocked: Vec<&'a BlockedRepair<'a>>,
}

impl CollisionWinner<'_> {
    /// `None` for a node on which no repair was blocked, unless it is `needed`: the constraint may be missing there.
    fn replacement_at(&self, index: usize, needed: bool) -> Option<Winner> {
        let here = self.blocked.iter().find(|it| it.node_index == index);
        let repair = here.or(self.blocked.first().filter(|_| needed))?.repair;
        let seen = here.map_or(self.row.version_at(index).map(|row| row.token), |_| {
            repair.seen
        });
        Some(Winner {
            seen,
            right: repair.right.clone()?,
        })
    }
}

/// The outcome of a collision.
pub(super) enum Resolution {
    /// The next round decides.
    Open,
    Resolved {
        loser: Key,
        winner: Key,
    },
    /// A server has refused the repair, for this reason.
    Refused(String),
}

/// Picks the repair whose conflicting row is the newest: if that row loses, the others do too.
async fn newest_conflict<'a, H: Rows>(
    host: &H,
    table: &str,
    blocked: &'a [BlockedRepair<'a>],
) -> Result<Option<&'a BlockedRepair<'a>>, ComparisonFailure> {
    if blocked
        .windows(2)
        .all(|pair| pair[0].conflicting == pair[1].conflicting)
    {
        return Ok(blocked.first());
    }
    let nodes = host.nodes();
    let read = |one: &'a BlockedRepair<'a>| {
        let node = nodes.get(one.node_index).copied().unwrap_or(host.me());
        async move {
            let (_, states) = host
                .read_states(node, table, std::slice::from_ref(&one.conflicting))
                .await?;
            Ok((states.first().and_then(|one| one.row?.stamp), one))
        }
    };
    let readings: Vec<_> = blocked.iter().map(read).collect();
    let found: Vec<_> = try_join_all(readings).await?;
    Ok(found
        .into_iter()
        .max_by_key(|(stamp, one)| (*stamp, &one.conflicting))
        .map(|(_, one)| one))
}

/// Settles two rows that can't both exist on a node. Both are checked again. A newer one that isn't the same everywhere
/// may itself lose to a third row, so its own check decides.
pub(super) async fn resolve_collision<H: Rows>(
    host: &H,
    table: &str,
    one: &DivergentRow,
    blocked: &[BlockedRepair<'_>],
) -> Result<Resolution, ComparisonFailure> {
    let Some(newest) = newest_conflict(host, table, blocked).await? else {
        return Ok(Resolution::Open);
    };
    let blocked: Vec<_> = blocked
        .iter()
        .filter(|it| it.conflicting == newest.conflicting)
        .collect();
    let Some((first, own, mut conflicting)) = read_pair(host, table, one, &blocked).await? else {
        return Ok(Resolution::Open);
    };
    let index = first.node_index;
    let is_small = first.repair.right.as_ref().is_some_and(|right| {
        right.content.values().is_some() && right.content.bytes() <= WINNER_BYTES_MAX
    });
    let own_wins = wins_collision(
        (own.stamp(), &own.key),
        (conflicting.stamp(), &conflicting.key),
    );
    let victory = if own_wins && is_small && conflicting.is_right_at(index) {
        CollisionWinner { row: &own, blocked }
    } else if !conflicting.is_right_at(index) {
        if still_blocked(host, table, first, &own, &mut conflicting).await? {
            conflicting
                .overwrite(host, table, index, None, None)
                .await?;
        }
        return Ok(Resolution::Open);
    } else {
        // The orders that follow are for the versions that were read.
        let is_still = own.behind.is_none() && conflicting.behind.is_none();
        if !is_still
            || !own_wins && conflicting.resolution != RowResolution::Equal
            || !still_blocked(host, table, first, &own, &mut conflicting).await?
        {
            return Ok(Resolution::Open);
        }
        CollisionWinner {
            row: if own_wins { &own } else { &conflicting },
            blocked: Vec::new(),
        }
    };
    let loser = if own_wins { &conflicting } else { &own };
    Ok(
        match undo_or_remove_loser(host, table, loser, &victory).await? {
            RepairOutcome::Done => Resolution::Resolved {
                loser: loser.key.clone(),
                winner: victory.row.key.clone(),
            },
            RepairOutcome::Refused(why) => Resolution::Refused(why),
            RepairOutcome::Raced | RepairOutcome::Blocked(_) | RepairOutcome::Expired => {
                Resolution::Open
            }
        },
    )
}

/// Reads a row whose repairs are blocked, and the conflicting row. Also returns the repair to go by: if possible on a
/// node whose copy of the conflicting row is not stale. `None` if this round can't decide between them.
async fn read_pair<'a, H: Rows>(
    host: &H,
    table: &str,
    one: &DivergentRow,
    blocked: &[&'a BlockedRepair<'a>],
) -> Result<Option<(&'a BlockedRepair<'a>, ObservedRow, ObservedRow)>, ComparisonFailure> {
    let Some(&any) = blocked.first() else {
        return Ok(None);
    };
    let (mut own, mut conflicting) = try_join(
        ObservedRow::read(host, table, &one.key),
        ObservedRow::read(host, table, &any.conflicting),
    )
    .await?;
    let blocked = blocked
        .iter()
        .copied()
        .find(|it| conflicting.is_right_at(it.node_index))
        .unwrap_or(any);
    let index = blocked.node_index;
    if conflicting.version_at(index).is_none() {
        return Ok(None);
    }
    let is_still =
        one.behind.is_none() && own.has_versions(&one.states) && own.resolution == one.resolution;
    if !is_still || !conflicting.is_right_at(index) {
        // Then the node has all that the blocked version depends on, such as a change that has freed the value.
        host.fence().await?;
        // In this order: if both keep changing, the row that is read last tends to be newer, and only `own` can win in this attempt.
        conflicting = conflicting.read_again(host, table).await?;
        own = own.read_again(host, table).await?;
    }
    let written = blocked.repair.right.as_ref().and_then(|right| right.stamp);
    // For a row at rest the rule has weighed the deletes already.
    let is_ruled = own.behind.is_none() && own.stamp() == written;
    let is_deleted =
        !is_ruled && written.is_some_and(|stamp| deleted_later(&host.nodes(), &own.states, stamp));
    let is_missing = own.version_at(index).map(|row| row.token) == blocked.repair.seen
        && !own.is_right_at(index);
    let both_exist = own.winning_version().is_some()
        && conflicting.version_at(index).is_some()
        && conflicting.winning_version().is_some();
    Ok((is_missing && both_exist && !is_deleted).then_some((blocked, own, conflicting)))
}

/// Undoes the loser's update on all nodes, or else removes the row. The node with the best copy goes first, and records it.
async fn undo_or_remove_loser<H: Rows>(
    host: &H,
    table: &str,
    loser: &ObservedRow,
    winner: &CollisionWinner<'_>,
) -> Result<RepairOutcome, ComparisonFailure> {
    let Some((best, lost)) = loser.winning_version() else {
        return Ok(RepairOutcome::Raced);
    };
    let mut blocked = winner
        .blocked
        .iter()
        .map(|it| it.node_index)
        .filter(|index| loser.is_right_at(*index));
    let first = blocked
        .clone()
        .find(|index| *index == best)
        .or(blocked.next())
        .unwrap_or(best);
    let won = Some(winner);
    let mut earlier = None;
    if let Some((node, version)) = earlier_version(&host.nodes(), loser, winner.row) {
        let mut fetched = host
            .fetch(node, table, &[(loser.key.clone(), version.token)])
            .await?;
        let Some(content) = fetched.pop().flatten() else {
            return Ok(RepairOutcome::Raced);
        };
        // Just after the write that it undoes, so that every later write still wins.
        let stamp = lost.stamp.map(|stamp| Stamp {
            at_us: stamp.at_us.saturating_add(1),
            ..stamp
        });
        earlier = Some(RightVersion { stamp, content });
    }
    let mut outcome = loser
        .overwrite(host, table, first, earlier.clone(), won)
        .await?;
    if let RepairOutcome::Blocked(third) = &outcome {
        let third = ObservedRow::read(host, table, third).await?;
        if !third.is_right_at(first) {
            third.overwrite(host, table, first, None, None).await?;
            return Ok(RepairOutcome::Raced);
        }
        earlier = None;
        outcome = loser.overwrite(host, table, first, None, won).await?;
    }
    if outcome == RepairOutcome::Done {
        let is_due =
            |index: &usize| *index != first && (earlier.is_none() || loser.is_right_at(*index));
        let others = (0..loser.states.len()).filter(is_due);
        let others: Vec<_> = others
            .map(|index| loser.overwrite(host, table, index, earlier.clone(), won))
            .collect();
        try_join_all(others).await?;
        // An undone update has a commit time of its own, so the winner could not share its transaction.
        let nodes = host.nodes();
        let waiting = winner.blocked.iter().filter(|_| earlier.is_some());
        let repairs: Vec<_> = waiting
            .filter_map(|it| {
                Some(host.repair(
                    *nodes.get(it.node_index)?,
                    table,
                    std::slice::from_ref(it.repair),
                ))
            })
            .collect();
        try_join_all(repairs).await?;
    }
    Ok(outcome)
}

/// The newest version of the loser that some node holds beside the winner: that node could not apply the losing update.
fn earlier_version(
    nodes: &[NodeId],
    loser: &ObservedRow,
    winner: &ObservedRow,
) -> Option<(NodeId, Version)> {
    let deleted = |row: &Version| match row.stamp {
        Some(stamp) => deleted_later(nodes, &loser.states, stamp),
        None => loser.states.iter().any(|one| one.deleted_us.is_some()),
    };
    let fits = |(index, row): &(usize, Version)| {
        winner.is_right_at(*index) && !loser.is_right_at(*index) && !deleted(row)
    };
    let (index, row) = loser
        .versions()
        .filter(fits)
        .max_by_key(|(_, row)| row.stamp)?;
    Some((*nodes.get(index)?, row))
}

/// Does exactly the version of the conflicting row that was read block the repair? It may have got another value
/// meanwhile, and then both can stay.
async fn still_blocked<H: Rows>(
    host: &H,
    table: &str,
    blocked: &BlockedRepair<'_>,
    own: &ObservedRow,
    conflicting: &mut ObservedRow,
) -> Result<bool, ComparisonFailure> {
    let index = blocked.node_index;
    let (Some(&node), Some(&read_at)) = (host.nodes().get(index), own.read_at.get(index)) else {
        return Ok(false);
    };
    let repair = Repair {
        read_at,
        ..blocked.repair.clone()
    };
    if host.repair(node, table, &[repair]).await?
        != [RepairOutcome::Blocked(conflicting.key.clone())]
    {
        return Ok(false);
    }
    let (moment, after) = host
        .read_states(node, table, std::slice::from_ref(&conflicting.key))
        .await?;
    // An order for that version is valid from this reading on.
    conflicting
        .read_at
        .get_mut(index)
        .into_iter()
        .for_each(|read_at| *read_at = moment);
    let token = |row: Option<Version>| row.map(|row| row.token);
    Ok(token(after.first().and_then(|one| one.row)) == token(conflicting.version_at(index)))
}
