//! Two rows with one unique value: the newer one keeps it. The other returns to its version from before it got the
//! value, and is removed only if it has none.

use super::check::{Collision, ComparisonFailure, Repair, RepairOutcome, RightVersion, Rows, look};
use super::repair::Wrong;
use super::rivals::outlives;
use super::rule::{Ruling, deleted_later, judge};
use super::{Moment, OLDER_RIVAL, STALE_RIVAL, Seen, Stamp, UNDONE_UPDATE, Version};
use crate::ids::NodeId;
use crate::verify::Key;

/// A row as all nodes hold it.
struct Sighted {
    key: Key,
    looked: Vec<Moment>,
    seen: Vec<Seen>,
    ruling: Ruling,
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
        })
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
            Ruling::Equal => self.versions().max_by_key(|(_, row)| row.stamp),
            Ruling::Stays(place, _) => Some((place, self.at(place)?)),
            Ruling::Goes(_) => None,
        }
    }

    fn stamp(&self) -> Option<Stamp> {
        self.right()?.1.stamp
    }

    fn is_right_at(&self, place: usize) -> bool {
        let right = self.right().map(|(_, row)| row.hash);
        self.at(place).is_some_and(|row| Some(row.hash) == right)
    }

    /// Replaces or removes the row on one node, if it is still what was seen there. `winner` is the row that it has lost to.
    async fn overwrite<H: Rows>(
        &self,
        host: &H,
        table: &str,
        place: usize,
        right: Option<RightVersion>,
        winner: Option<&Key>,
    ) -> Result<RepairOutcome, ComparisonFailure> {
        let node = host.nodes().get(place).copied();
        let (Some(node), Some(held), Some(looked)) = (node, self.at(place), self.looked.get(place))
        else {
            return Ok(RepairOutcome::Raced);
        };
        let rule = match (winner, &right) {
            (None, _) => STALE_RIVAL,
            (Some(_), None) => OLDER_RIVAL,
            (Some(_), Some(_)) => UNDONE_UPDATE,
        };
        let collision = winner
            .filter(|_| self.is_right_at(place))
            .map(|winner| Collision {
                winner: winner.clone(),
                lost_us: self.stamp().map_or(0, |stamp| stamp.at_us),
            });
        let repair = Repair {
            key: self.key.clone(),
            seen: Some(held.token),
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
    if blocked.len() < 2 {
        return Ok(blocked.first());
    }
    let nodes = host.nodes();
    let mut found: Option<(Option<Stamp>, &Blocked<'_>)> = None;
    for one in blocked {
        let Some(node) = nodes.get(one.place) else {
            continue;
        };
        let (_, seen) = host
            .look(*node, table, std::slice::from_ref(&one.rival))
            .await?;
        let stamp = seen.first().and_then(|one| one.row?.stamp);
        if found.is_none_or(|(before, other)| outlives((stamp, &one.rival), (before, &other.rival)))
        {
            found = Some((stamp, one));
        }
    }
    Ok(found.map(|(_, one)| one))
}

/// Settles two rows that can't both exist on a node. Both are checked again. A newer one that isn't the same everywhere
/// may itself lose to a third row, so its own check decides.
pub(super) async fn resolve<H: Rows>(
    host: &H,
    table: &str,
    one: &Wrong,
    blocked: &[Blocked<'_>],
) -> Result<Resolution, ComparisonFailure> {
    let Some(&Blocked {
        place,
        repair,
        ref rival,
    }) = newest(host, table, blocked).await?
    else {
        return Ok(Resolution::Open);
    };
    let rival = Sighted::read(host, table, rival).await?;
    let (Some(held), Some(_)) = (rival.at(place), rival.right()) else {
        return Ok(Resolution::Open);
    };
    let own = Sighted::read(host, table, &one.key).await?;
    let unchanged = own
        .seen
        .iter()
        .map(|seen| seen.row)
        .eq(one.seen.iter().map(|seen| seen.row));
    let node = host.nodes().get(place).copied();
    let (Some(node), Some(&looked), true) = (
        node,
        own.looked.get(place),
        unchanged && own.ruling == one.ruling,
    ) else {
        return Ok(Resolution::Open);
    };
    // The other row may have got another value meanwhile, and then both can stay.
    let repair = Repair {
        looked,
        ..repair.clone()
    };
    if !still_blocked(host, table, node, repair, &rival.key, held).await? {
        return Ok(Resolution::Open);
    }
    if !rival.is_right_at(place) {
        return rival
            .overwrite(host, table, place, None, None)
            .await
            .map(|_| Resolution::Open);
    }
    let (winner, loser) = match outlives((own.stamp(), &own.key), (rival.stamp(), &rival.key)) {
        true => (&own, &rival),
        false if rival.ruling == Ruling::Equal => (&rival, &own),
        false => return Ok(Resolution::Open),
    };
    Ok(match give_way(host, table, loser, winner).await? {
        RepairOutcome::Done => Resolution::Resolved {
            loser: loser.key.clone(),
            winner: winner.key.clone(),
        },
        RepairOutcome::Refused(why) => Resolution::Refused(why),
        RepairOutcome::Raced | RepairOutcome::Blocked(_) => Resolution::Open,
    })
}

/// Undoes the loser's update on all nodes, or else removes the row. The node with the best copy goes first, and records it.
async fn give_way<H: Rows>(
    host: &H,
    table: &str,
    loser: &Sighted,
    winner: &Sighted,
) -> Result<RepairOutcome, ComparisonFailure> {
    let Some((first, lost)) = loser.right() else {
        return Ok(RepairOutcome::Raced);
    };
    let won = Some(&winner.key);
    let mut earlier = None;
    if let Some((node, version)) = earlier_version(&host.nodes(), loser, winner) {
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
        for place in (0..loser.seen.len()).filter(|place| *place != first) {
            if earlier.is_none() || loser.is_right_at(place) {
                loser
                    .overwrite(host, table, place, earlier.clone(), won)
                    .await?;
            }
        }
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

/// Does this version of the rival, and no other, keep the node from repairing a row?
async fn still_blocked<H: Rows>(
    host: &H,
    table: &str,
    node: NodeId,
    repair: Repair,
    rival: &Key,
    version: Version,
) -> Result<bool, ComparisonFailure> {
    if host.repair(node, table, &[repair]).await? != [RepairOutcome::Blocked(rival.clone())] {
        return Ok(false);
    }
    let (_, after) = host.look(node, table, std::slice::from_ref(rival)).await?;
    let after = after.first().and_then(|one| one.row);
    Ok(after.map(|row| row.token) == Some(version.token))
}
