//! Two rows with one unique value: the newer one keeps it. The other returns to its version from before it got the
//! value, and is removed only if it has none.
//!
//! Applications may keep writing both. So a node carries the decision out for any version of the loser that still has the value.

use super::check::{
    Collision, ComparisonFailure, Repair, RepairOutcome, RightVersion, Rows, Winner, look,
};
use super::repair::Wrong;
use super::rivals::outlives;
use super::rule::{RowResolution, deleted_later, judge};
use super::{
    ANY_VERSION, Moment, OLDER_CONFLICTING_ROW, STALE_CONFLICTING_ROW, Seen, Stamp, UNDONE_UPDATE,
    Version,
};
use crate::ids::NodeId;
use crate::verify::Key;
use futures_util::future::{try_join, try_join_all};

/// A larger winner doesn't travel with the order for the loser.
const WINNER_BYTES_MAX: usize = 1 << 20;

/// A row as all nodes hold it.
struct Sighted {
    key: Key,
    looked: Vec<Moment>,
    seen: Vec<Seen>,
    ruling: RowResolution,
    /// If it is known to be changing: the places of the nodes that have missed that. All others only lag.
    behind: Option<Vec<usize>>,
}

impl Sighted {
    async fn read<H: Rows>(host: &H, table: &str, key: &Key) -> Result<Sighted, ComparisonFailure> {
        let mut found = look(host, table, std::slice::from_ref(key)).await?;
        let (looked, seen) = found.remove(key).unwrap_or_default();
        let ruling = judge(&host.nodes(), &seen);
        Ok(Sighted {
            key: key.clone(),
            looked,
            seen,
            ruling,
            behind: None,
        })
    }

    /// Reads it again. A fence must have passed since the last reading.
    async fn read_again<H: Rows>(
        &self,
        host: &H,
        table: &str,
    ) -> Result<Sighted, ComparisonFailure> {
        let mut again = Sighted::read(host, table, &self.key).await?;
        if !again.has_versions(&self.seen) {
            let newest = |it: &Sighted| it.versions().map(|(_, row)| row.stamp).max();
            let arrived = newest(self).min(newest(&again));
            let is_behind = |place: &usize| again.at(*place).map(|row| row.stamp) < arrived;
            again.behind = Some((0..again.seen.len()).filter(is_behind).collect());
        }
        Ok(again)
    }

    fn has_versions(&self, seen: &[Seen]) -> bool {
        self.seen
            .iter()
            .map(|one| one.row)
            .eq(seen.iter().map(|one| one.row))
    }

    /// Is a node with a lower ID repairing it? Two that decide at different moments could choose different winners.
    fn is_left_to_another<H: Rows>(&self, host: &H) -> bool {
        let mut nodes = host.nodes().into_iter().zip(&self.seen);
        nodes.any(|(node, seen)| node < host.me() && seen.ordered)
    }

    fn at(&self, place: usize) -> Option<Version> {
        self.seen.get(place)?.row
    }

    fn versions(&self) -> impl Iterator<Item = (usize, Version)> {
        (0..self.seen.len()).filter_map(|place| Some((place, self.at(place)?)))
    }

    /// The version that is right, and where it is held.
    fn right(&self) -> Option<(usize, Version)> {
        match self.ruling {
            _ if self.behind.is_some() => self.versions().max_by_key(|(_, row)| row.stamp),
            RowResolution::Equal => self.versions().max_by_key(|(_, row)| row.stamp),
            RowResolution::Stays(place, _) => Some((place, self.at(place)?)),
            RowResolution::Goes(_) => None,
        }
    }

    fn stamp(&self) -> Option<Stamp> {
        self.right()?.1.stamp
    }

    fn is_right_at(&self, place: usize) -> bool {
        let right = self.right().map(|(_, row)| row.hash);
        self.at(place).is_some_and(|row| match &self.behind {
            Some(behind) => !behind.contains(&place),
            None => Some(row.hash) == right,
        })
    }

    /// Replaces or removes the row on one node, if it is still what was seen there. `winner` is what it has lost to.
    async fn overwrite<H: Rows>(
        &self,
        host: &H,
        table: &str,
        place: usize,
        right: Option<RightVersion>,
        winner: Option<&Victory<'_>>,
    ) -> Result<RepairOutcome, ComparisonFailure> {
        let node = host.nodes().get(place).copied();
        let (Some(node), Some(held), Some(looked)) = (node, self.at(place), self.looked.get(place))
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
            held.stamp > self.stamp() || self.behind.is_some() && self.is_right_at(place);
        let replacement = winner.and_then(|winner| winner.replacement_at(place, may_be_newer));
        let seen = replacement.as_ref().map_or(held.token, |_| ANY_VERSION);
        let collision = winner
            .filter(|_| replacement.is_some() || self.is_right_at(place))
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
            looked: *looked,
            collision,
        };
        // That queues the row, so the next round finishes what an interruption leaves.
        host.ordering(table, std::slice::from_ref(&self.key), repair.order_max())
            .await?;
        let outcome = host.repair(node, table, &[repair]).await?.pop();
        Ok(outcome.unwrap_or(RepairOutcome::Raced))
    }
}

/// A repair has failed on a node, because another row has its unique value.
pub(super) struct Blocked<'a> {
    /// The node.
    pub(super) place: usize,
    pub(super) repair: &'a Repair,
    /// The other row.
    pub(super) rival: Key,
}

/// The row that keeps the value.
struct Victory<'a> {
    row: &'a Sighted,
    /// Its repairs that the loser has blocked, if they can travel with the orders for the loser.
    blocked: Vec<&'a Blocked<'a>>,
}

impl Victory<'_> {
    /// `None` for a node on which no repair was blocked, unless it is `needed`: the constraint may be missing there.
    fn replacement_at(&self, place: usize, needed: bool) -> Option<Winner> {
        let here = self.blocked.iter().find(|it| it.place == place);
        let repair = here.or(self.blocked.first().filter(|_| needed))?.repair;
        let seen = here.map_or(self.row.at(place).map(|row| row.token), |_| repair.seen);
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

/// The one whose rival is the newest: where that one goes, the others do as well.
async fn newest<'a, H: Rows>(
    host: &H,
    table: &str,
    blocked: &'a [Blocked<'a>],
) -> Result<Option<&'a Blocked<'a>>, ComparisonFailure> {
    if blocked
        .windows(2)
        .all(|pair| pair[0].rival == pair[1].rival)
    {
        return Ok(blocked.first());
    }
    let nodes = host.nodes();
    let read = |one: &'a Blocked<'a>| {
        let node = nodes.get(one.place).copied().unwrap_or(host.me());
        async move {
            let (_, seen) = host
                .look(node, table, std::slice::from_ref(&one.rival))
                .await?;
            Ok((seen.first().and_then(|one| one.row?.stamp), one))
        }
    };
    let readings: Vec<_> = blocked.iter().map(read).collect();
    let found: Vec<_> = try_join_all(readings).await?;
    Ok(found
        .into_iter()
        .max_by_key(|(stamp, one)| (*stamp, &one.rival))
        .map(|(_, one)| one))
}

/// Settles two rows that can't both exist on a node. Both are checked again. A newer one that isn't the same everywhere
/// may itself lose to a third row, so its own check decides.
pub(super) async fn resolve<H: Rows>(
    host: &H,
    table: &str,
    one: &Wrong,
    blocked: &[Blocked<'_>],
) -> Result<Resolution, ComparisonFailure> {
    let Some(newest) = newest(host, table, blocked).await? else {
        return Ok(Resolution::Open);
    };
    let blocked: Vec<_> = blocked
        .iter()
        .filter(|it| it.rival == newest.rival)
        .collect();
    let Some((first, own, mut rival)) = read_pair(host, table, one, &blocked).await? else {
        return Ok(Resolution::Open);
    };
    let place = first.place;
    let is_small = first.repair.right.as_ref().is_some_and(|right| {
        right.content.values().is_some() && right.content.bytes() <= WINNER_BYTES_MAX
    });
    let own_wins = outlives((own.stamp(), &own.key), (rival.stamp(), &rival.key));
    let victory = if own_wins && is_small && rival.is_right_at(place) {
        Victory { row: &own, blocked }
    } else if !rival.is_right_at(place) {
        if still_blocked(host, table, first, &own, &mut rival).await? {
            rival.overwrite(host, table, place, None, None).await?;
        }
        return Ok(Resolution::Open);
    } else {
        // The orders that follow are for the versions that were read.
        let is_still = own.behind.is_none() && rival.behind.is_none();
        if !is_still
            || !own_wins && rival.ruling != RowResolution::Equal
            || !still_blocked(host, table, first, &own, &mut rival).await?
        {
            return Ok(Resolution::Open);
        }
        Victory {
            row: if own_wins { &own } else { &rival },
            blocked: Vec::new(),
        }
    };
    let loser = if own_wins { &rival } else { &own };
    Ok(match give_way(host, table, loser, &victory).await? {
        RepairOutcome::Done => Resolution::Resolved {
            loser: loser.key.clone(),
            winner: victory.row.key.clone(),
        },
        RepairOutcome::Refused(why) => Resolution::Refused(why),
        RepairOutcome::Raced | RepairOutcome::Blocked(_) => Resolution::Open,
    })
}

/// Reads a row whose repairs one rival has blocked, and that rival. Also returns the repair to go by: if possible on a node whose
/// copy of the rival is not stale. `None` if this round can't decide between them.
async fn read_pair<'a, H: Rows>(
    host: &H,
    table: &str,
    one: &Wrong,
    blocked: &[&'a Blocked<'a>],
) -> Result<Option<(&'a Blocked<'a>, Sighted, Sighted)>, ComparisonFailure> {
    let Some(&any) = blocked.first() else {
        return Ok(None);
    };
    let (mut own, mut rival) = try_join(
        Sighted::read(host, table, &one.key),
        Sighted::read(host, table, &any.rival),
    )
    .await?;
    let blocked = blocked
        .iter()
        .copied()
        .find(|it| rival.is_right_at(it.place))
        .unwrap_or(any);
    let place = blocked.place;
    if own.is_left_to_another(host) || rival.at(place).is_none() {
        return Ok(None);
    }
    let is_still = one.behind.is_none() && own.has_versions(&one.seen) && own.ruling == one.ruling;
    if !is_still || !rival.is_right_at(place) {
        // Then the node has all that the blocked version depends on, such as a change that has freed the value.
        host.fence().await?;
        (own, rival) = try_join(own.read_again(host, table), rival.read_again(host, table)).await?;
    }
    let written = blocked.repair.right.as_ref().and_then(|right| right.stamp);
    // For a row at rest the rule has weighed the deletes already.
    let is_ruled = own.behind.is_none() && own.stamp() == written;
    let is_deleted =
        !is_ruled && written.is_some_and(|stamp| deleted_later(&host.nodes(), &own.seen, stamp));
    let is_missing =
        own.at(place).map(|row| row.token) == blocked.repair.seen && !own.is_right_at(place);
    let both_exist = own.right().is_some() && rival.at(place).is_some() && rival.right().is_some();
    Ok((is_missing && both_exist && !is_deleted).then_some((blocked, own, rival)))
}

/// Undoes the loser's update on all nodes, or else removes the row. The node with the best copy goes first, and records it.
async fn give_way<H: Rows>(
    host: &H,
    table: &str,
    loser: &Sighted,
    winner: &Victory<'_>,
) -> Result<RepairOutcome, ComparisonFailure> {
    let Some((best, lost)) = loser.right() else {
        return Ok(RepairOutcome::Raced);
    };
    let mut blocked = winner
        .blocked
        .iter()
        .map(|it| it.place)
        .filter(|place| loser.is_right_at(*place));
    let first = blocked
        .clone()
        .find(|place| *place == best)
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
        let third = Sighted::read(host, table, third).await?;
        if !third.is_right_at(first) {
            third.overwrite(host, table, first, None, None).await?;
            return Ok(RepairOutcome::Raced);
        }
        earlier = None;
        outcome = loser.overwrite(host, table, first, None, won).await?;
    }
    if outcome == RepairOutcome::Done {
        let is_due =
            |place: &usize| *place != first && (earlier.is_none() || loser.is_right_at(*place));
        let others = (0..loser.seen.len()).filter(is_due);
        let others: Vec<_> = others
            .map(|place| loser.overwrite(host, table, place, earlier.clone(), won))
            .collect();
        try_join_all(others).await?;
        // An undone update has a commit time of its own, so the winner could not share its transaction.
        let nodes = host.nodes();
        let waiting = winner.blocked.iter().filter(|_| earlier.is_some());
        let repairs: Vec<_> = waiting
            .filter_map(|it| {
                Some(host.repair(
                    *nodes.get(it.place)?,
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
    loser: &Sighted,
    winner: &Sighted,
) -> Option<(NodeId, Version)> {
    let deleted = |row: &Version| match row.stamp {
        Some(stamp) => deleted_later(nodes, &loser.seen, stamp),
        None => loser.seen.iter().any(|one| one.deleted_us.is_some()),
    };
    let fits = |(place, row): &(usize, Version)| {
        winner.is_right_at(*place) && !loser.is_right_at(*place) && !deleted(row)
    };
    let (place, row) = loser
        .versions()
        .filter(fits)
        .max_by_key(|(_, row)| row.stamp)?;
    Some((*nodes.get(place)?, row))
}

/// Does the version of the rival that was read, and no other, keep the node from repairing the row? It may have got another value
/// meanwhile, and then both can stay.
async fn still_blocked<H: Rows>(
    host: &H,
    table: &str,
    blocked: &Blocked<'_>,
    own: &Sighted,
    rival: &mut Sighted,
) -> Result<bool, ComparisonFailure> {
    let place = blocked.place;
    let (Some(&node), Some(&looked)) = (host.nodes().get(place), own.looked.get(place)) else {
        return Ok(false);
    };
    let repair = Repair {
        looked,
        ..blocked.repair.clone()
    };
    if host.repair(node, table, &[repair]).await? != [RepairOutcome::Blocked(rival.key.clone())] {
        return Ok(false);
    }
    let (moment, after) = host
        .look(node, table, std::slice::from_ref(&rival.key))
        .await?;
    // An order for that version is valid from this reading on.
    rival
        .looked
        .get_mut(place)
        .into_iter()
        .for_each(|looked| *looked = moment);
    let token = |row: Option<Version>| row.map(|row| row.token);
    Ok(token(after.first().and_then(|one| one.row)) == token(rival.at(place)))
}
