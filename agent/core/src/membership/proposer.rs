//! How a change of the membership is brought to a decision, by an operator's wish or to finish what
//! another node began.
//!
//! The shell asks the members, waits for their answers or a time-out, and does what [`Step`] says.

use super::{MemberAsk, MemberBallot, MemberChange, MemberVerdict, voters};
use crate::ids::NodeId;
use crate::quorum::is_majority;
use crate::roster::Roster;
use std::collections::{BTreeMap, BTreeSet};

/// What comes next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Ask all [`MemberAsk::members`] that may answer, this node among them.
    Ask(MemberAsk),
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
    /// Of how many.
    pub of: usize,
    /// Has any of them accepted the change? Then the members go on with it when they can.
    pub open: bool,
}

/// One node's attempts to change the membership.
#[derive(Debug, Clone)]
pub struct Proposer {
    me: NodeId,
    /// `None` only finishes what others began.
    wish: Option<MemberChange>,
    /// Is it enough when all that answer agree?
    force: bool,
    round: u64,
    /// Members that others have told of.
    also: BTreeSet<NodeId>,
    asked: Option<MemberAsk>,
}

impl Proposer {
    /// A proposer with a wish, or one that finishes what others began.
    #[must_use]
    pub fn new(me: NodeId, wish: Option<MemberChange>, force: bool) -> Proposer {
        Proposer {
            me,
            wish,
            force,
            round: 0,
            also: BTreeSet::new(),
            asked: None,
        }
    }

    /// Has the wish come true, as far as the roster shows?
    #[must_use]
    pub fn fulfilled(&self, roster: &Roster) -> bool {
        self.wish.as_ref().is_some_and(|wish| {
            let removed = wish.removed.as_ref();
            let gone = removed.is_some_and(|(node, _)| roster.tombstones.contains_key(node));
            roster.lineage.contains(&wish.link) || (gone && wish.keys.is_none())
        })
    }

    /// Have other settings been decided since the wish was derived? It would undo them.
    fn is_outdated(&self, roster: &Roster) -> bool {
        let wished = self.wish.as_ref().and_then(|wish| wish.config.as_ref());
        wished.is_some_and(|config| config.version <= roster.config.version)
    }

    /// Begins an attempt. `members`: those that this node has confirmed as joined, see [`voters`];
    /// `supported`: the latest ballot that it supports as a member.
    pub fn begin(
        &mut self,
        roster: &Roster,
        members: &BTreeSet<NodeId>,
        supported: Option<MemberBallot>,
    ) -> Step {
        if self.fulfilled(roster) || self.is_outdated(roster) {
            return Step::Settled;
        }
        let heard = supported.map_or(0, |ballot| ballot.round);
        self.round = self.round.max(heard).saturating_add(1);
        let mut members = &voters(roster) | members;
        members.extend(&self.also);
        members.retain(|node| !roster.tombstones.contains_key(node));
        let ask = MemberAsk {
            after: roster.lineage.last().copied(),
            ballot: MemberBallot {
                round: self.round,
                by: self.me,
            },
            members,
            change: None,
        };
        self.asked = Some(ask.clone());
        Step::Ask(ask)
    }

    /// Takes what the members have answered to the last question; whoever is missing did not.
    pub fn take(&mut self, answers: &BTreeMap<NodeId, MemberVerdict>) -> Step {
        let Some(asked) = self.asked.take() else {
            return Step::Retry;
        };
        let counted = |node: &&NodeId| asked.members.contains(*node);
        let yes = |node: &&NodeId| matches!(answers.get(*node), Some(MemberVerdict::Yes(_)));
        let agreed = answers.keys().filter(counted).filter(yes).count();
        let able = |verdict: &&MemberVerdict| **verdict != MemberVerdict::Unable;
        let unanimous = agreed > 0 && agreed == answers.values().filter(able).count();
        if is_majority(agreed, asked.members.len()) || (self.force && unanimous) {
            return self.agreed(asked, answers);
        }
        if let Some(step) = self.obstacle(answers) {
            return step;
        }
        Step::Missing(TooFew {
            agreed,
            of: asked.members.len(),
            open: asked.change.is_some(),
        })
    }

    fn agreed(&mut self, asked: MemberAsk, answers: &BTreeMap<NodeId, MemberVerdict>) -> Step {
        if let Some(change) = asked.change {
            return Step::Decided(change);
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
        let Some(change) = change.or_else(|| self.wish.clone()) else {
            return Step::Settled;
        };
        let ask = MemberAsk {
            change: Some(change),
            ..asked
        };
        self.asked = Some(ask.clone());
        Step::Ask(ask)
    }

    /// What keeps a majority from agreeing and can be overcome.
    fn obstacle(&mut self, answers: &BTreeMap<NodeId, MemberVerdict>) -> Option<Step> {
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
        match compare.is_empty() {
            false => Some(Step::Compare(compare)),
            true => outbid.then_some(Step::Retry),
        }
    }
}
