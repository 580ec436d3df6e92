//! Proposes a change of the membership, for an operator or to finish another node's proposal.
//!
//! The shell asks the members, waits for their answers or a time-out, and does what [`ProposerStep`] says.

use super::{MemberBallot, MemberChange, MemberVerdict, VoteRequest, membership_voters};
use crate::cluster::roster::Roster;
use crate::ids::NodeId;
use crate::quorum::is_majority;
use std::collections::{BTreeMap, BTreeSet};

/// The proposer's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposerStep {
    /// Ask all [`VoteRequest::members`] that may answer, this node among them.
    Request(VoteRequest),
    /// Compare rosters with these members, and begin again.
    Compare(BTreeSet<NodeId>),
    /// Another proposer is ahead: begin again after a random pause.
    Retry,
    /// It is decided: every member has to know, and then it may begin again.
    Decided(MemberChange),
    /// Too few members agree.
    Missing(TooFew),
    /// There is nothing left to decide.
    Settled,
}

/// Too few members agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooFew {
    /// How many did.
    pub agreed: usize,
    /// The number of voters.
    pub of: usize,
    /// Has any of them accepted the change? Then the members go on with it when they can.
    pub open: bool,
}

/// One node's attempts to change the membership.
#[derive(Debug, Clone)]
pub struct Proposer {
    me: NodeId,
    /// `None` only finishes what others began.
    proposal: Option<MemberChange>,
    /// Is it enough when all that answer agree?
    force: bool,
    round: u64,
    /// Members that voters have reported.
    also: BTreeSet<NodeId>,
    last_request: Option<VoteRequest>,
}

impl Proposer {
    /// A proposer of a change, or one that finishes what others began.
    #[must_use]
    pub fn new(me: NodeId, proposal: Option<MemberChange>, force: bool) -> Proposer {
        Proposer {
            me,
            proposal,
            force,
            round: 0,
            also: BTreeSet::new(),
            last_request: None,
        }
    }

    /// Does the roster show the requested change?
    #[must_use]
    pub fn is_fulfilled(&self, roster: &Roster) -> bool {
        self.proposal.as_ref().is_some_and(|proposal| {
            let removed = proposal.removed.as_ref();
            let gone = removed.is_some_and(|(node, _)| roster.tombstones.contains_key(node));
            roster.lineage.contains(&proposal.link) || (gone && proposal.keys.is_none())
        })
    }

    /// Have other settings been decided since the requested change was derived? It would undo them.
    fn is_outdated(&self, roster: &Roster) -> bool {
        let requested = self
            .proposal
            .as_ref()
            .and_then(|proposal| proposal.config.as_ref());
        requested.is_some_and(|config| config.version <= roster.config.version)
    }

    /// Begins an attempt. `members`: those that this node has confirmed as joined, see [`membership_voters`];
    /// `supported`: the latest ballot that it supports as a member.
    pub fn begin(
        &mut self,
        roster: &Roster,
        members: &BTreeSet<NodeId>,
        supported: Option<MemberBallot>,
    ) -> ProposerStep {
        if self.is_fulfilled(roster) || self.is_outdated(roster) {
            return ProposerStep::Settled;
        }
        let heard = supported.map_or(0, |ballot| ballot.round);
        self.round = self.round.max(heard).saturating_add(1);
        let mut members = &membership_voters(roster) | members;
        members.extend(&self.also);
        members.retain(|node| !roster.tombstones.contains_key(node));
        let request = VoteRequest {
            after: roster.lineage.last().copied(),
            ballot: MemberBallot {
                round: self.round,
                by: self.me,
            },
            members,
            change: None,
        };
        self.last_request = Some(request.clone());
        ProposerStep::Request(request)
    }

    /// Takes the answers to the last request. A missing member has not answered.
    pub fn take(&mut self, answers: &BTreeMap<NodeId, MemberVerdict>) -> ProposerStep {
        let Some(request) = self.last_request.take() else {
            return ProposerStep::Retry;
        };
        let counted = |node: &&NodeId| request.members.contains(*node);
        let yes = |node: &&NodeId| matches!(answers.get(*node), Some(MemberVerdict::Yes(_)));
        let agreed = answers.keys().filter(counted).filter(yes).count();
        let able = |verdict: &&MemberVerdict| **verdict != MemberVerdict::Unable;
        let unanimous = agreed > 0 && agreed == answers.values().filter(able).count();
        if is_majority(agreed, request.members.len()) || (self.force && unanimous) {
            return self.after_agreement(request, answers);
        }
        if let Some(step) = self.overcome_obstacle(answers) {
            return step;
        }
        ProposerStep::Missing(TooFew {
            agreed,
            of: request.members.len(),
            open: request.change.is_some(),
        })
    }

    fn after_agreement(
        &mut self,
        request: VoteRequest,
        answers: &BTreeMap<NodeId, MemberVerdict>,
    ) -> ProposerStep {
        if let Some(change) = request.change {
            return ProposerStep::Decided(change);
        }
        let accepted = answers.values().filter_map(|verdict| match verdict {
            MemberVerdict::Yes(accepted) => accepted.as_ref(),
            MemberVerdict::OtherLink
            | MemberVerdict::Uncounted(_)
            | MemberVerdict::Outbid(_)
            | MemberVerdict::Unable => None,
        });
        let latest = accepted.max_by_key(|(ballot, _)| *ballot);
        let change = latest.map(|(_, change)| change.clone());
        let Some(change) = change.or_else(|| self.proposal.clone()) else {
            return ProposerStep::Settled;
        };
        let question = VoteRequest {
            change: Some(change),
            ..request
        };
        self.last_request = Some(question.clone());
        ProposerStep::Request(question)
    }

    /// Returns a step that removes an obstacle to a majority, if there is one.
    fn overcome_obstacle(
        &mut self,
        answers: &BTreeMap<NodeId, MemberVerdict>,
    ) -> Option<ProposerStep> {
        let (mut compare, mut outbid) = (BTreeSet::new(), false);
        for (node, verdict) in answers {
            match verdict {
                MemberVerdict::OtherLink => {
                    compare.insert(*node);
                }
                MemberVerdict::Uncounted(member) => {
                    self.also.insert(*member);
                    compare.insert(*node);
                }
                MemberVerdict::Outbid(ballot) => {
                    self.round = self.round.max(ballot.round);
                    outbid = true;
                }
                MemberVerdict::Yes(_) | MemberVerdict::Unable => {}
            }
        }
        if compare.is_empty() {
            outbid.then_some(ProposerStep::Retry)
        } else {
            Some(ProposerStep::Compare(compare))
        }
    }
}
