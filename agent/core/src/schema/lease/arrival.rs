//! Decides whether the changes of earlier leases have reached the node that a majority has granted the next one.

use super::client::{LeaseObservation, LeaseVoters};
use super::{SchemaResponse, Term};
use crate::ids::NodeId;
use std::collections::BTreeMap;

type Answers = BTreeMap<NodeId, SchemaResponse>;

/// A reachable member that may have made changes which have not arrived here.
pub(super) fn awaited_author(
    answers: &Answers,
    observation: &LeaseObservation,
    voters: &LeaseVoters<'_>,
) -> Option<NodeId> {
    let grants = |answer: &&SchemaResponse| answer.denial.is_none();
    let is_awaited = |member: &&NodeId| {
        let Some(ordinal) = voters.reachable.get(member) else {
            return false;
        };
        let unmarked =
            |term: &Term| term.holder() == *ordinal && Some(term) > observation.marks.get(ordinal);
        // Only the member itself knows whether it has held a lease that others have granted.
        match answers.get(member).filter(grants) {
            Some(own) => unmarked(&own.last),
            None => {
                let others = answers.values().filter(grants);
                others.flat_map(|answer| &answer.leases).any(unmarked)
            }
        }
    };
    voters.counted_voters().find(is_awaited).copied()
}

/// An unreachable member whose announced commit has not arrived, and is not known to have failed.
pub(super) fn unsent_author(
    answers: &Answers,
    observation: &LeaseObservation,
    voters: &LeaseVoters<'_>,
) -> Option<NodeId> {
    let last = answers.values().filter_map(|it| it.announcement).max()?;
    let holder = last.term.holder();
    let is_author = |it: &&NodeId| voters.followed.get(it) == Some(&holder);
    let author = voters.counted_voters().find(is_author)?;
    let has_arrived = observation.marks.get(&holder) >= Some(&last.term)
        || !last.is_concurrent && observation.changes.get(author).unwrap_or(&0) >= &last.change;
    (!has_arrived && !voters.reachable.contains_key(author)).then_some(*author)
}
