//! Keeps the server module's triggers on all tables, also those that are older than the module or were changed on this
//! node alone.

use crate::daemon::state::agent::AgentState;
use crate::postgres::SqlError;
use log::debug;
use pgaa_core::life::Stage;
use std::sync::Arc;
use std::time::Duration;

/// Between two checks. Each reads the list of all tables.
const PERIOD: Duration = Duration::from_secs(5);

/// Gives the tables the triggers that all members can work with.
pub async fn protect_tables(node: &AgentState) -> Result<(), SqlError> {
    if let Some(members) = node.cluster.with_roster(|roster| roster.members()) {
        node.postgres
            .follow_modules(&members, node.settings.notifies)
            .await?;
    }
    node.postgres.protect_tables().await
}

/// For as long as the agent runs.
pub async fn run(node: Arc<AgentState>) {
    let mut stage = node.cluster.stage.subscribe();
    while stage.wait_for(|stage| *stage == Stage::Ready).await.is_ok() {
        if let Err(error) = protect_tables(&node).await {
            debug!("the server module's triggers are checked later: {error}");
        }
        node.next_poll(PERIOD).await;
    }
}
