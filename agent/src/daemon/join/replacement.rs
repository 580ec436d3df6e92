//! Replacement without an operator (`cluster.replace_after_s`): whose place a new machine may take, and what the old
//! machine does when it returns.

use super::resync;
use crate::daemon::state::agent::AgentState;
use crate::events::EventKind;
use futures_util::future::join_all;
use log::warn;
use pgaa_core::ids::NodeId;
use pgaa_core::membership::voters;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Between two checks whether this node was removed, and between two attempts at the export.
const PERIOD: Duration = Duration::from_secs(1);

/// Has a majority of the members not heard `member` for the time that each is configured with?
pub(super) async fn is_abandoned(node: &AgentState, member: NodeId) -> bool {
    let Some(voters) = node
        .cluster
        .with_roster(voters)
        .filter(|_| node.settings.replace_after.is_some())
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
    2 * answers
        .iter()
        .filter(|answer| matches!(answer, Ok(true)))
        .count()
        > voters.len()
}

/// Quarantines this node when a member says that it was removed, and exports what it had not sent.
pub async fn quarantine_when_replaced(node: Arc<AgentState>) {
    let mut told = String::new();
    while node.settings.replace_after.is_some() && !node.store.is_unsent_exported() {
        sleep(PERIOD).await;
        if node.cluster.is_removed()
            && node.cluster.life().joined
            && let Err(error) = quarantine(&node).await
        {
            let text = format!("{error:#}");
            if text != told {
                warn!("the unsent changes of this removed node are not exported yet: {text}");
                told = text;
            }
        }
    }
    std::future::pending().await
}

async fn quarantine(node: &Arc<AgentState>) -> anyhow::Result<()> {
    if node.cluster.life().quarantined.is_none() {
        let reason = "this node was removed while it was away. Its unsent changes are exported; start the machine over";
        node.cluster
            .update_lifecycle(|life| life.quarantined = Some(reason.to_owned()))?;
        node.event(EventKind::Quarantined, reason);
    }
    resync::shut(node).await?;
    // The others have all that the furthest of them had received.
    let furthest = node.cluster.with_roster(|roster| {
        let records = roster.records.values();
        let received =
            records.filter_map(|it| Some((it.edges.get(&node.id())?.position, it.node, it.epoch)));
        received.max_by_key(|(position, ..)| *position)
    });
    if let Some((_, member, epoch)) = furthest.flatten() {
        resync::export_unsent(node, (member, epoch)).await?;
    }
    Ok(node.store.set_unsent_exported()?)
}
