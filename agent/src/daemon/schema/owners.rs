//! `REASSIGN OWNED` gives objects other owners on one node. Tells the others, and asks them.

use crate::daemon::local::providers::provider;
use crate::daemon::state::agent::AgentState;
use log::warn;
use pgaa_core::life::Stage;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks at what is known of the owners.
const PERIOD: Duration = Duration::from_secs(2);

/// For as long as the agent runs.
pub async fn run(node: Arc<AgentState>) {
    loop {
        node.clocks.pulse(PERIOD).await;
        let Some(facts) = node.server.last_facts() else {
            continue;
        };
        if node.cluster.life().stage != Stage::Ready {
            continue;
        }
        if facts.new_owners
            && let Err(error) = node.postgres.publish_owners().await
        {
            warn!("the other nodes can't be told of new owners now: {error}");
        }
        if !facts.roles.problems.is_empty()
            && let Err(error) = take_what_is_left_behind(&node).await
        {
            warn!("what a dropped role owns here gets no other owner now: {error:#}");
        }
    }
}

/// A role that was dropped elsewhere can't own anything there any more. What it owns here has another owner there, or is
/// gone.
async fn take_what_is_left_behind(node: &AgentState) -> anyhow::Result<()> {
    for (role, dropped_by) in node.postgres.owners_left_behind().await? {
        let source = provider(node, dropped_by)?;
        node.postgres.take_owners(&source, &role).await?;
    }
    Ok(())
}
