//! Incidents (see `pgaa_core::rows::incident`): publishes this node's, and keeps `status` up to date.

mod commands;
mod orphans;
mod splits;

pub use commands::perform;

use super::participants::Participants;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::RowsContext;
use crate::postgres::QueuedRow;
use log::debug;
use pgaa_core::life::Stage;
use pgaa_core::rows::CheckedTable;
use pgaa_core::rows::incident::SINCE;
use pgaa_core::upgrade::outdated;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Between two counts of the incidents.
const PERIOD: Duration = Duration::from_secs(1);

/// Between two checks whether an application has corrected orphans.
const RECHECK: Duration = Duration::from_secs(5);

/// For as long as the agent runs.
pub async fn run(node: Arc<RowsContext>) {
    let count = async {
        loop {
            if is_member(&node)
                && let Err(error) = refresh(&node).await
            {
                debug!("incidents are counted later: {error:#}");
            }
            node.next_poll(PERIOD).await;
        }
    };
    let recheck = async {
        loop {
            node.clocks.pulse(RECHECK).await;
            let due = node.rows.view().incidents.orphan > 0;
            if due
                && is_member(&node)
                && lacking(&node).is_empty()
                && let Err(error) = orphans::close_corrected(&node).await
            {
                debug!("orphans are checked later: {error:#}");
            }
        }
    };
    tokio::join!(count, recheck);
}

fn is_member(node: &AgentState) -> bool {
    *node.server.migrated() && matches!(node.cluster.life().stage, Stage::Ready | Stage::Leaving)
}

/// The members whose streams an incident or a decision would stop.
fn lacking(node: &AgentState) -> Vec<String> {
    let names = node
        .cluster
        .with_roster(|roster| outdated(roster, node.id(), SINCE));
    names.unwrap_or_default()
}

async fn refresh(node: &RowsContext) -> anyhow::Result<()> {
    // `status` must show the incidents even if this fails.
    let settled = node.postgres.settle_withdrawals().await;
    let (counts, unpublished) = node.postgres.incident_counts().await?;
    if node
        .rows
        .update_view(|view| std::mem::replace(&mut view.incidents, counts) != counts)
    {
        node.cluster.changed.notify_one();
    }
    if unpublished && lacking(node).is_empty() {
        node.postgres.publish_incidents().await?;
    }
    Ok(settled?)
}

/// Records the incidents among rows that a round has found equal. They must stay queued until this has succeeded.
pub async fn find(
    participants: &Participants<'_>,
    checked: &[QueuedRow],
    rounds: &BTreeMap<String, CheckedTable>,
) -> anyhow::Result<()> {
    orphans::find(participants, rounds).await?;
    splits::find(participants, checked, rounds).await?;
    refresh(participants.node()).await
}
