//! Incidents (see `pgaa_core::rows::incident`): publishes this node's, and keeps `status` up to date.

mod commands;
mod orphans;
mod splits;

pub use commands::perform;

use super::participants::Circle;
use crate::daemon::state::agent::Node;
use crate::postgres::Named;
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
pub async fn run(node: Arc<Node>) {
    let count = async {
        loop {
            if is_member(&node)
                && let Err(error) = refresh(&node).await
            {
                debug!("incidents are counted later: {error:#}");
            }
            node.clocks.pulse(PERIOD).await;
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

fn is_member(node: &Node) -> bool {
    *node.server.migrated() && matches!(node.knowledge.life().stage, Stage::Ready | Stage::Leaving)
}

/// The members whose streams an incident or a decision would stop.
fn lacking(node: &Node) -> Vec<String> {
    let names = node
        .knowledge
        .with_roster(|roster| outdated(roster, node.id(), SINCE));
    names.unwrap_or_default()
}

async fn refresh(node: &Node) -> anyhow::Result<()> {
    let (counts, unpublished) = node.postgres.incident_counts().await?;
    if node
        .rows
        .update_view(|view| std::mem::replace(&mut view.incidents, counts) != counts)
    {
        node.knowledge.changed.notify_one();
    }
    if unpublished && lacking(node).is_empty() {
        node.postgres.publish_incidents().await?;
    }
    Ok(())
}

/// Records the incidents among rows that a round has found equal. They must stay queued until this has succeeded.
pub async fn find(
    circle: &Circle<'_>,
    checked: &[Named],
    rounds: &BTreeMap<String, CheckedTable>,
) -> anyhow::Result<()> {
    orphans::find(circle, rounds).await?;
    splits::find(circle, checked, rounds).await?;
    refresh(circle.node()).await
}
