//! Tells the other nodes what is installed here, so that they refuse schema changes which this server can't run.
//! See `postgres/schema/functions/capture/servers.sql`.

use crate::daemon::state::agent::AgentState;
use log::debug;
use pgaa_core::life::Stage;
use std::sync::Arc;
use std::time::Duration;

/// Between two checks for new packages and members.
const PERIOD: Duration = Duration::from_secs(5);

/// For as long as the agent runs.
pub async fn run(node: Arc<AgentState>) {
    let mut stage = node.cluster.stage.subscribe();
    while stage.wait_for(|stage| *stage == Stage::Ready).await.is_ok() {
        let known = node
            .cluster
            .with_roster(|roster| (roster.name_of(node.id()), roster.members()));
        if let Some((name, members)) = known
            && let Err(error) = node.postgres.publish_server(&name, &members).await
        {
            debug!("the versions of this server are published later: {error}");
        }
        node.next_poll(PERIOD).await;
    }
}
