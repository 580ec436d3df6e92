//! Tells the server which members may delay its commits, and reports the delay.

use super::durability::subscribers_of;
use crate::daemon::state::context::FailoverContext;
use crate::daemon::state::periodic::Job;
use pgaa_core::replication::flow::{FlowReading, FlowReport};
use std::sync::Arc;
use std::time::Duration;

const JOB: Job = Job::polling("controlling the flow of writes", Duration::from_secs(1));

/// Runs until the agent stops.
pub async fn run(node: Arc<FailoverContext>) {
    let (mut runner, mut before) = (JOB.runner(&node), FlowReading::default());
    loop {
        runner.await_due().await;
        let subscribers = subscribers_of(&node);
        let names: Vec<&str> = subscribers.values().map(|it| it.name.as_str()).collect();
        let read = node
            .postgres
            .replication
            .control_flow(node.settings.max_lag_s, &names)
            .await;
        let after = read.as_ref().cloned().unwrap_or_default();
        runner.finish(read.map(drop).map_err(Into::into));
        let name_of = |subscription: &str| {
            let (member, _) = subscribers.iter().find(|(_, it)| it.name == subscription)?;
            node.cluster.with_roster(|roster| roster.name_of(*member))
        };
        node.failover.set_flow(
            FlowReport::between(&before, &after, name_of),
            after.queue_finding(),
        );
        before = after;
    }
}
