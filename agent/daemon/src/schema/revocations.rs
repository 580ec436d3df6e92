//! Keeps a node that returns from accepting a password or privilege that was revoked meanwhile: see `docs/design/roles.md`.

use crate::local::providers;
use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use futures_util::future::join_all;
use log::debug;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::ids::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

/// It runs no query while nothing has changed.
const JOB: Job = Job::every(
    "checking for revoked passwords and privileges",
    Duration::from_millis(500),
);

/// The time limit for a member's answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A suspension outlasts the agent by so long.
const SUSPENSION: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Revocations {
    /// The members that were asked since they and the local server have last returned.
    asked: BTreeSet<NodeId>,
    /// The count of the local server's outages at that time.
    outages: u64,
    /// Their answers, as far as this node may still lack them.
    lacking: Vec<String>,
}

pub(super) async fn run(node: &SchemaContext) {
    let (mut runner, mut revocations) = (JOB.runner(node), Revocations::default());
    loop {
        runner.await_due().await;
        runner.finish(revocations.follow(node).await);
    }
}

impl Revocations {
    async fn follow(&mut self, node: &SchemaContext) -> anyhow::Result<()> {
        let reach = node.cluster.reach(node.clocks.mono());
        let is_server = |it: &NodeId| {
            node.cluster
                .with_roster(|roster| roster.members().contains(it))
                == Some(true)
        };
        let up = reach
            .into_iter()
            .filter(|it| it.1 == Reach::Up)
            .map(|it| it.0);
        let up: BTreeSet<NodeId> = up.filter(is_server).collect();
        let outages = node.server.outages();
        let has_stayed = std::mem::replace(&mut self.outages, outages) == outages;
        self.asked.retain(|it| has_stayed && up.contains(it));
        let ask = async |member: NodeId| {
            let server = providers::member_server(node, member)?;
            let answer = timeout(ANSWER_MAX, node.postgres.ddl.revocations_on(&server)).await??;
            anyhow::Ok((member, answer))
        };
        for answer in join_all(up.difference(&self.asked).copied().map(ask)).await {
            match answer {
                Ok((member, list)) => {
                    self.asked.insert(member);
                    self.lacking.push(list);
                }
                // Other findings report a server that is down.
                Err(error) => debug!("a member's revocations are read later: {error:#}"),
            }
        }
        if !self.lacking.is_empty() {
            let rest = node
                .postgres
                .ddl
                .follow_revocations(&self.lacking, SUSPENSION)
                .await?;
            self.lacking = rest.into_iter().collect();
        }
        Ok(())
    }
}
