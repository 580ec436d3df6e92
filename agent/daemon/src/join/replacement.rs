//! Replacement without an operator (`cluster.replace_after_s`): whose place a new machine may take, and what the old
//! machine does when it returns.

use super::resync;
use crate::cluster::membership::{Removal, remove_member};
use crate::failover::silence::is_silent;
use crate::state::agent::AgentState;
use crate::state::context::{ClusterContext, FailoverContext, JoinContext};
use futures_util::future::join_all;
use log::{debug, info, warn};
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::membership::membership_voters;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::ids::NodeId;
use pgaa_core::quorum::is_majority;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between two checks whether this node was removed, and between two attempts at the export.
const PERIOD: Duration = Duration::from_secs(1);

/// The interval between two checks for a member whose successor has joined already.
const SURPLUS_PERIOD: Duration = Duration::from_secs(5);

/// Has a majority of the members not heard `member` for the time that each is configured with? `own_votes` is 1 if this
/// node is a voter and agrees.
pub(super) async fn is_abandoned(node: &AgentState, member: NodeId, own_votes: usize) -> bool {
    let Some(voters) = node
        .cluster
        .with_roster(membership_voters)
        .filter(|_| node.settings.policy.replace_after.is_some())
    else {
        return false;
    };
    let mut asked = node.cluster.others();
    asked.retain(|(other, _)| *other != member && voters.contains(other));
    let mut questions = Vec::new();
    for (other, address) in asked {
        questions.push(node.peers.is_silent(other, address, member));
    }
    let answers = join_all(questions).await;
    let silent = answers.iter().filter(|answer| matches!(answer, Ok(true)));
    is_majority(silent.count() + own_votes, voters.len())
}

/// Removes a silent member whose successor has joined before it stopped, as when a group of machines gets a new image.
pub async fn remove_surplus(node: Arc<ClusterContext>, failover: Arc<FailoverContext>) {
    let wanted = node.settings.wanted_nodes.filter(|it| *it > 0);
    if node.settings.policy.replace_after.is_none() {
        return std::future::pending().await;
    }
    loop {
        node.clocks.pulse(SURPLUS_PERIOD).await;
        for member in surplus_members(&node, wanted) {
            if is_silent(&failover, member).await && is_abandoned(&node, member, 1).await {
                match remove_member(&node, member, Removal::default()).await {
                    Ok(text) => info!("its successor is ready, so {text}"),
                    Err(error) => debug!("a silent member stays for now: {error:#}"),
                }
            }
        }
    }
}

/// The members that are down and no longer needed. The list is empty unless this node is ready.
///
/// A member is listed if this node has joined without it. If at least `wanted` members are ready, every member that is down is listed.
fn surplus_members(node: &AgentState, wanted: Option<u16>) -> Vec<NodeId> {
    let reach = node.cluster.reach(node.clocks.mono());
    let with = |wanted: Reach| {
        reach
            .iter()
            .filter(move |(_, it)| **it == wanted)
            .map(|(id, _)| *id)
    };
    let ready = node.cluster.with_roster(|roster| {
        let is_ready = |id: &NodeId| {
            roster
                .record(*id)
                .is_some_and(|it| it.state == NodeState::Ready)
        };
        is_ready(&node.id()).then(|| 1 + with(Reach::Up).filter(is_ready).count())
    });
    let Some(ready) = ready.flatten() else {
        return Vec::new();
    };
    let absent = node.cluster.lifecycle().joined_without;
    with(Reach::Down)
        .filter(|member| absent.contains(member) || wanted.is_some_and(|it| ready >= it.into()))
        .collect()
}

/// Warns if the mesh has fewer members than `cluster.wanted_nodes`.
pub fn too_few_finding(node: &AgentState) -> Option<Finding> {
    let settings = &node.settings;
    let is_automatic = settings.policy.replace_after.is_some() || settings.restore.is_automatic;
    let wanted = settings
        .wanted_nodes
        .or(is_automatic.then_some(settings.policy.expect))?;
    let count = node.cluster.with_roster(|roster| roster.everyone().len())?;
    let is_member = node.cluster.lifecycle().stage == Stage::Ready && !settings.restore.is_drill;
    (is_member && count < wanted.into()).then(|| Finding {
        severity: Health::Degraded,
        code: FindingCode::TooFewNodes.into(),
        text: format!("the mesh has {count} of the {wanted} nodes that are wanted"),
        command: format!(
            "start a new machine; or pgaa-agent config set cluster.wanted_nodes={count}"
        ),
        subject: Subject::default(),
    })
}

/// This node was removed. Quarantines it if a new machine may have done that, and returns whether it has.
pub fn quarantine_if_replaced(node: &AgentState) -> anyhow::Result<bool> {
    let lifecycle = node.cluster.lifecycle();
    let is_unasked = lifecycle.joined && !matches!(lifecycle.stage, Stage::Leaving | Stage::Left);
    if node.settings.policy.replace_after.is_none()
        || node.settings.policy.is_witness
        || !is_unasked
        || lifecycle.replaced
    {
        return Ok(lifecycle.replaced);
    }
    let reason = "this node was removed while it was away, and can't return";
    node.cluster.update_lifecycle(|lifecycle| {
        lifecycle.quarantined = Some(reason.to_owned());
        lifecycle.replaced = true;
    })?;
    node.record_event(EventKind::Quarantined, reason);
    Ok(true)
}

/// Exports what this node had not sent, when it learns that it was replaced.
pub async fn export_when_replaced(node: Arc<JoinContext>) {
    let mut reported = String::new();
    while node.settings.policy.replace_after.is_some() && !node.store.is_unsent_exported() {
        sleep(PERIOD).await;
        if let Err(error) = export_unsent(&node).await {
            let text = format!("{error:#}");
            if text != reported {
                warn!("the unsent changes of this removed node are not exported yet: {text}");
                reported = text;
            }
        }
    }
    std::future::pending().await
}

async fn export_unsent(node: &Arc<JoinContext>) -> anyhow::Result<()> {
    if !(node.cluster.lifecycle().replaced
        || node.cluster.is_removed() && quarantine_if_replaced(node)?)
    {
        return Ok(());
    }
    resync::block_applications(node).await?;
    // The others have all that the furthest of them had received.
    let mut furthest = None;
    for record in node
        .cluster
        .roster()
        .into_iter()
        .flat_map(|roster| Arc::unwrap_or_clone(roster).records.into_values())
    {
        let member = (record.node, record.epoch);
        if let Some(confirmed) = resync::confirmed_position(node, member).await? {
            furthest = furthest.max(Some((confirmed, member)));
        }
    }
    match furthest {
        Some((_, member)) => resync::export_unsent(node, member).await?,
        // Without a slot nobody can tell which changes these are.
        None => resync::export_database(node).await?,
    }
    node.postgres.copier.end_drain().await?;
    Ok(node.store.set_unsent_exported()?)
}
