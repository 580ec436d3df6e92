//! A voter's answers and its persistent state.
//!
//! The shell stores the new [`Vote`] before the answer leaves.

use super::{MemberBallot, MemberChange, MemberVerdict, VoteRequest};
use crate::cluster::roster::Roster;
use crate::ids::{ClusterId, LineageId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A member's vote on what follows one link of the lineage.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Vote {
    /// The vote's cluster: a restored mesh starts without votes.
    pub cluster: Option<ClusterId>,
    /// The link.
    pub after: Option<LineageId>,
    /// The latest ballot that it supports.
    pub supported: Option<MemberBallot>,
    /// The last accepted change, and its ballot.
    pub accepted: Option<(MemberBallot, MemberChange)>,
}

/// The other inputs of an answer.
#[derive(Debug, Clone, Copy)]
pub struct MemberVoterContext<'a> {
    /// This node.
    pub me: NodeId,
    /// The cluster as it knows it.
    pub roster: &'a Roster,
    /// The members that have joined, also those whose join this member has confirmed.
    pub members: &'a BTreeSet<NodeId>,
    /// May it vote? Not when its disk was rolled back: it may have forgotten a vote.
    pub able: bool,
}

impl Vote {
    /// The vote on what follows the last link that the roster has.
    #[must_use]
    pub fn current(&self, roster: &Roster) -> Vote {
        let (cluster, after) = (Some(roster.decree.cluster), roster.lineage.last().copied());
        if (self.cluster, self.after) == (cluster, after) {
            return self.clone();
        }
        Vote {
            cluster,
            after,
            ..Vote::default()
        }
    }

    /// The change that this member has accepted and of which it doesn't know whether it was decided.
    /// Until then it confirms no join: a new member would vote without knowing of it.
    #[must_use]
    pub fn open(&self, roster: &Roster) -> Option<MemberChange> {
        self.current(roster).accepted.map(|(_, change)| change)
    }

    /// Does this member confirm a join? The joiner knows what was decided up to the link `known_link`. What this
    /// member accepts afterwards can't leave it out.
    #[must_use]
    pub fn confirms_join(&self, roster: &Roster, known_link: Option<LineageId>) -> bool {
        self.open(roster).is_none() && roster.lineage.last().copied() == known_link
    }

    /// Answers a proposer, with the vote to be stored before.
    #[must_use]
    pub fn answer(
        &self,
        request: &VoteRequest,
        around: &MemberVoterContext<'_>,
    ) -> (MemberVerdict, Vote) {
        let mut vote = self.current(around.roster);
        if let Some(refusal) = vote.refusal(request, around) {
            return (refusal, vote);
        }
        let before = vote.accepted.clone();
        vote.supported = Some(request.ballot);
        if let Some(change) = &request.change {
            vote.accepted = Some((request.ballot, change.clone()));
        }
        (MemberVerdict::Yes(before), vote)
    }

    fn refusal(
        &self,
        request: &VoteRequest,
        around: &MemberVoterContext<'_>,
    ) -> Option<MemberVerdict> {
        // One that joins votes only when all members have confirmed that it has joined.
        if !around.able || !around.members.contains(&around.me) {
            return Some(MemberVerdict::Unable);
        }
        if request.after != self.after {
            return Some(MemberVerdict::OtherLink);
        }
        if let Some(uncounted) = around.members.difference(&request.members).next() {
            return Some(MemberVerdict::Uncounted(*uncounted));
        }
        let later = self.supported?;
        // A proposer that was restarted may use the same number for something else.
        let again = later == request.ballot && request.change.is_none();
        (later > request.ballot || again).then_some(MemberVerdict::Outbid(later))
    }
}
