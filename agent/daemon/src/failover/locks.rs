//! Keeps the server's lock worker running, and reports the row locks. The locks work without the agent.

use crate::state::context::FailoverContext;
use crate::state::periodic::Job;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::replication::locks::SkippedMembers;
use std::sync::Arc;
use std::time::Duration;

const JOB: Job = Job::polling("reading the row locks", Duration::from_secs(1));

/// Runs until the agent stops.
pub async fn run(node: Arc<FailoverContext>) {
    let (mut runner, mut skipped) = (JOB.runner(&node), SkippedMembers::default());
    loop {
        runner.await_due().await;
        let read = node.postgres.replication.lock_report().await;
        let report = read.as_ref().cloned().unwrap_or_default();
        runner.finish(read.map(drop).map_err(Into::into));
        let now = node.clocks.mono();
        let reach = node.cluster.reach(now);
        let answers = |name: &str| {
            let is_up = |roster: &Roster| {
                let mut ready = roster
                    .records
                    .values()
                    .filter(|it| it.state == NodeState::Ready);
                ready.any(|it| it.name.as_str() == name && reach.get(&it.node) == Some(&Reach::Up))
            };
            node.cluster.with_roster(is_up) == Some(true)
        };
        let findings = skipped.findings(report.as_ref().map_or(&[], |it| &it.peers), answers, now);
        node.failover.set_locks(report, findings);
    }
}
