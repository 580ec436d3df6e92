//! Brings a change of the membership to a decision: asks the members, and tells them what was decided.
//!
//! Must not decide: `pgaa_core::cluster::membership::proposer` does.

use super::apply_decided;
use crate::cluster::exchange;
use crate::state::agent::AgentState;
use crate::state::context::ClusterContext;
use crate::state::member_votes::voting_members;
use anyhow::{Context, bail};
use log::{debug, info};
use pgaa_base::trust::keys::KeySet;
use pgaa_core::cluster::membership::proposer::{Proposer, ProposerStep, TooFew};
use pgaa_core::cluster::membership::{MemberChange, MemberVerdict, VoteRequest};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{LineageId, NodeId};
use pgaa_core::quorum::is_majority;
use pgaa_network::peer::{
    MembershipAnswer, MembershipQuestion, MembershipRequest, PeerError, SentKeys,
};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How often a proposal begins again before a person hears of it.
const TRIES_MAX: u32 = 20;

/// The longest pause after the first attempt that another proposer has overtaken, milliseconds; it grows
/// with each.
const PAUSE_MS: u64 = 50;

/// The interval of the check for an abandoned proposal.
const FINISH_PERIOD: Duration = Duration::from_secs(5);

/// How a proposal ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The requested change was decided.
    Done,
    /// Too few members agree.
    Missing(TooFew),
    /// The node that is to be removed answers a member.
    TargetAnswers,
    /// The members have removed this node.
    Removed,
}

/// A proposal, and the node that it concerns.
#[derive(Debug, Clone, Copy)]
pub(super) struct RemovalTarget {
    /// The node to remove. It doesn't vote, unless it is this node.
    pub(super) node: NodeId,
    /// Is it removed although it answers?
    pub(super) alive: bool,
}

/// The answers to one question.
#[derive(Default)]
struct MemberAnswers {
    verdicts: BTreeMap<NodeId, MemberVerdict>,
    target_answers: bool,
    removed: bool,
}

/// Tries until it is decided, or can't be.
pub(super) async fn propose_change(
    node: &Arc<ClusterContext>,
    mut proposer: Proposer,
    target: Option<RemovalTarget>,
) -> anyhow::Result<Outcome> {
    // After a rotation, a node learns of its own removal only through an exchange of records.
    if node.cluster.is_removed() && target.is_some_and(|it| it.node == node.id()) {
        return Ok(Outcome::Removed);
    }
    for tries in 1..=TRIES_MAX {
        let roster = require_roster(node)?;
        let supported = node.member_votes.supported(&roster);
        let mut step = proposer.begin(&roster, &voting_members(node, &roster), supported);
        while let ProposerStep::Request(request) = step {
            let answers = request_all(node, &roster, &request, target).await;
            if answers.removed {
                return Ok(Outcome::Removed);
            }
            if answers.target_answers && target.is_some_and(|target| !target.alive) {
                return Ok(Outcome::TargetAnswers);
            }
            step = proposer.take(&answers.verdicts);
        }
        match step {
            ProposerStep::Settled => return Ok(Outcome::Done),
            ProposerStep::Missing(too_few) => return Ok(Outcome::Missing(too_few)),
            ProposerStep::Decided(change) => apply_decision(node, &roster, &change).await?,
            ProposerStep::Compare(with) => exchange_lineages(node, &roster, &with).await,
            ProposerStep::Request(_) | ProposerStep::Retry => {
                let pause = rand::rng().random_range(0..PAUSE_MS * u64::from(tries));
                sleep(Duration::from_millis(pause)).await;
            }
        }
    }
    match node.cluster.split_reason() {
        Some(parted) => bail!("{parted}"),
        None => bail!("other changes of the membership are being decided; try again in a moment"),
    }
}

fn require_roster(node: &AgentState) -> anyhow::Result<Arc<Roster>> {
    let roster = node.cluster.roster();
    roster.context("this node is in no cluster")
}

/// Members whose lineage is another one learn ours, or we learn theirs.
async fn exchange_lineages(node: &Arc<ClusterContext>, roster: &Roster, with: &BTreeSet<NodeId>) {
    for member in with.iter().filter(|member| **member != node.id()) {
        if let Some(record) = roster.record(*member) {
            exchange::exchange_rosters(Arc::clone(node), *member, record.endpoints.grpc).await;
        }
    }
}

async fn request_all(
    node: &Arc<ClusterContext>,
    roster: &Roster,
    request: &VoteRequest,
    target: Option<RemovalTarget>,
) -> MemberAnswers {
    let question = MembershipRequest {
        question: MembershipQuestion::Vote(request.clone()),
        about: target.map(|target| target.node),
    };
    let target = target.map(|target| target.node);
    let asked = request.members.iter().copied();
    let asked = asked.filter(|member| Some(*member) != target && *member != node.id());
    let mut answers = MemberAnswers::default();
    // First the own vote: no number is used twice, also after a restart.
    if request.members.contains(&node.id())
        && let Ok(verdict) = node.member_votes.answer(node, request, None)
    {
        answers.verdicts.insert(node.id(), verdict);
    }
    let keys = kept_keys(node, request);
    for (member, answer) in call_all(&node.agent, roster, asked.collect(), (question, keys)).await {
        match answer {
            Ok(answer) => {
                answers.target_answers |= answer.answers;
                answers.verdicts.insert(member, answer.verdict);
            }
            Err(PeerError::Refused { refusal, .. }) if refusal.code == "removed" => {
                answers.removed = true;
            }
            Err(error) => debug!("{} did not vote: {error}", member.short()),
        }
    }
    answers
}

/// The keys that a change brings go with it, so that most members have them when it is decided.
fn kept_keys(node: &AgentState, request: &VoteRequest) -> Option<SentKeys> {
    let wanted = request.change.as_ref()?.keys.as_ref()?;
    let kept = KeySet::load(&node.settings.paths.state_dir, wanted.ca);
    Some(SentKeys::of(&kept.ok()??))
}

type Answered = (NodeId, Result<MembershipAnswer, PeerError>);

async fn call_all(
    node: &Arc<AgentState>,
    roster: &Roster,
    asked: BTreeSet<NodeId>,
    question: (MembershipRequest, Option<SentKeys>),
) -> Vec<Answered> {
    let mut running = JoinSet::new();
    for member in asked {
        let Some(record) = roster.record(member) else {
            continue;
        };
        let (node, question) = (Arc::clone(node), question.clone());
        let address = record.endpoints.grpc;
        running.spawn(async move {
            let (request, keys) = (&question.0, question.1.as_ref());
            let answer = node.peers.membership(member, address, request, keys).await;
            (member, answer)
        });
    }
    let mut answers = Vec::new();
    while let Some(finished) = running.join_next().await {
        answers.extend(finished.ok());
    }
    answers
}

/// Carries out what was decided, here and on all members that answer. The others learn of it with the
/// next exchange of records.
async fn apply_decision(
    node: &Arc<ClusterContext>,
    roster: &Roster,
    change: &MemberChange,
) -> anyhow::Result<()> {
    let after = roster.lineage.last().copied();
    let removed = change.removed.as_ref().map(|(node, _)| *node);
    if removed == Some(node.id()) {
        return announce_leave(node, roster, change).await;
    }
    // With the new keys in use this node would not be understood by those who haven't heard of them.
    if change.keys.is_some() {
        let _ = announce_decision(&node.agent, roster, change).await;
        return apply_decided(node, after, change);
    }
    apply_decided(node, after, change)?;
    let _ = announce_decision(&node.agent, roster, change).await;
    Ok(())
}

/// A node that leaves speaks to nobody afterwards. So most of the others must know before.
async fn announce_leave(
    node: &Arc<ClusterContext>,
    roster: &Roster,
    change: &MemberChange,
) -> anyhow::Result<()> {
    let reported = announce_decision(&node.agent, roster, change).await;
    let others = voting_members(node, roster).len().saturating_sub(1);
    if others > 0 && !is_majority(reported, others) && !node.cluster.lifecycle().leave_by_force {
        bail!("only {reported} of {others} members know that this node leaves; it tries again");
    }
    apply_decided(node, roster.lineage.last().copied(), change)
}

/// Tells the members, and returns how many know it now.
async fn announce_decision(
    node: &Arc<AgentState>,
    roster: &Roster,
    change: &MemberChange,
) -> usize {
    let removed = change.removed.as_ref().map(|(node, _)| *node);
    let others = roster.everyone().into_iter();
    let others = others.filter(|member| Some(*member) != removed && *member != node.id());
    let after: Option<LineageId> = roster.lineage.last().copied();
    let question = MembershipRequest {
        question: MembershipQuestion::Decided {
            after,
            change: change.clone(),
        },
        about: None,
    };
    let answers = call_all(node, roster, others.collect(), (question, None)).await;
    let knows = |(_, answer): &&Answered| match answer {
        Ok(answer) => matches!(answer.verdict, MemberVerdict::Yes(_)),
        Err(PeerError::Refused { refusal, .. }) => refusal.code == "removed",
        Err(_) => false,
    };
    answers.iter().filter(knows).count()
}

/// Finishes changes whose proposer is gone: until then their voters confirm no join.
pub async fn finish_abandoned(node: Arc<ClusterContext>) {
    let mut seen: Option<LineageId> = None;
    loop {
        let jitter = rand::rng().random_range(0..1_000);
        node.clocks
            .pulse(FINISH_PERIOD + Duration::from_millis(jitter))
            .await;
        let undecided = node
            .cluster
            .with_roster(|roster| node.member_votes.undecided(roster));
        let link = undecided.flatten().map(|change| change.link);
        // A proposal that was already open at the last check is abandoned.
        if link.is_some() && link == seen {
            match propose_change(&node, Proposer::new(node.id(), None, false), None).await {
                Ok(outcome) => info!("a change of the membership was left undecided: {outcome:?}"),
                Err(error) => debug!("a change of the membership stays undecided: {error:#}"),
            }
        }
        seen = link;
    }
}
