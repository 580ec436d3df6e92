//! Incidents (see `pgaa_core::rows::incident`): publishes this node's, and keeps `status` up to date.

mod commands;
mod groups;
mod orphans;
mod splits;

pub use commands::perform_act;

use super::participants::Participants;
use crate::state::agent::AgentState;
use crate::state::context::RowsContext;
use crate::state::periodic::Job;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::rows::CheckedTable;
use pgaa_postgres::QueuedRow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const COUNT: Job =
    Job::polling("counting incidents", Duration::from_secs(1)).in_stages(has_incidents);
const CLOSE_ORPHANS: Job = Job::every(
    "checking whether orphans were corrected",
    Duration::from_secs(5),
)
.in_stages(has_incidents);

const SEARCH_ORPHANS: Job = Job::polling(
    "searching for orphans after an absence",
    Duration::from_secs(5),
)
.in_stages(has_incidents);

/// Runs until the agent stops.
pub async fn run(node: Arc<RowsContext>) {
    let close_orphans = || async {
        if node.rows.view().incidents.orphan > 0 {
            orphans::close_corrected(&node).await
        } else {
            Ok(())
        }
    };
    let search_orphans = async {
        let (mut runner, mut search) = (
            SEARCH_ORPHANS.runner(&node),
            orphans::NonKeyOrphanSearch::default(),
        );
        loop {
            runner.await_due().await;
            runner.finish(search.run_after_absence(&node).await);
        }
    };
    tokio::join!(
        search_orphans,
        COUNT.repeat(&node, || refresh_summary(&node)),
        CLOSE_ORPHANS.repeat(&node, close_orphans)
    );
}

fn has_incidents(stage: Stage) -> bool {
    matches!(stage, Stage::Ready | Stage::Leaving)
}

fn is_member(node: &AgentState) -> bool {
    *node.server.migrated() && has_incidents(node.cluster.lifecycle().stage)
}

async fn refresh_summary(node: &RowsContext) -> anyhow::Result<()> {
    let (counts, unpublished) = node.postgres.rows.incident_counts().await?;
    if node
        .rows
        .update_view(|view| std::mem::replace(&mut view.incidents, counts) != counts)
    {
        node.cluster.changed.notify_one();
    }
    if unpublished {
        node.postgres.rows.publish_incidents().await?;
    }
    Ok(())
}

/// Records the incidents among rows that a round has found equal. They must stay queued until this has succeeded.
pub async fn record_incidents(
    participants: &Participants<'_>,
    checked: &[QueuedRow],
    rounds: &BTreeMap<String, CheckedTable>,
) -> anyhow::Result<()> {
    orphans::check_foreign_keys(participants, rounds).await?;
    splits::record_splits(participants, checked, rounds).await?;
    refresh_summary(participants.node()).await
}
