//! Lets the schedulers of pg_cron and pg_partman work while this node is the home.

use crate::daemon::state::agent::AgentState;
use log::debug;
use pgaa_core::life::Stage;
use std::sync::Arc;
use std::time::Duration;

/// Between two renewals.
const PERIOD: Duration = Duration::from_secs(1);

/// Between two checks whether the server has a scheduler.
const PERIOD_WITHOUT: Duration = Duration::from_secs(5);

/// For how long jobs go on if this agent stops. With `[writes]` they follow the lease instead.
const ALLOWED_FOR: Duration = Duration::from_secs(4);

/// For as long as the agent runs.
pub async fn run(node: Arc<AgentState>) {
    let length = match node.settings.writes.has_lease() {
        true => Duration::ZERO,
        false => ALLOWED_FOR,
    };
    let mut known = None;
    loop {
        let has_left = *node.cluster.stage.borrow() == Stage::Left;
        let is_home = (!has_left).then(|| node.status().home.mesh == Some(node.id()));
        match node
            .postgres
            .direct_jobs(is_home, length, known.as_deref())
            .await
        {
            Ok(state) => known = state,
            Err(error) => debug!("scheduled jobs are directed later: {error}"),
        }
        match known {
            Some(_) => node.clocks.pulse(PERIOD).await,
            None => node.next_poll(PERIOD_WITHOUT).await,
        }
    }
}
