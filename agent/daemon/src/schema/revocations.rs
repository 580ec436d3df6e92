//! Keeps a node that returns from accepting a password or privilege that was revoked meanwhile: see `docs/design/roles.md`.

use crate::local::providers;
use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use log::debug;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// The job runs no query while nothing has changed.
const JOB: Job = Job::every(
    "checking for revoked passwords and privileges",
    Duration::from_millis(500),
);

/// How long a run waits for the next answer. Unanswered requests stay in flight, because on an overloaded server each retry would add a
/// login.
const ANSWER_WAIT: Duration = Duration::from_millis(250);

/// How long a suspension lasts if the agent stops renewing it.
const SUSPENSION: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Revocations {
    /// The members that were asked since they last became reachable, and since the local server's last outage.
    asked: BTreeSet<NodeId>,
    /// The local server's count of outages at the last run.
    outages: u64,
    /// The requests in flight, at most one for each member.
    in_flight: BTreeMap<NodeId, AbortHandle>,
    answers: JoinSet<(NodeId, anyhow::Result<String>)>,
    /// The members' revocations that this node may not have applied yet, as JSON arrays.
    unapplied: Vec<String>,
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
        for (_, question) in self
            .in_flight
            .extract_if(.., |member, _| !up.contains(member))
        {
            question.abort();
        }
        for member in up {
            if !self.in_flight.contains_key(&member) && self.asked.insert(member) {
                let server = providers::member_server(node, member);
                let answer = async move { Ok(server?.revocations().await?) };
                let question = self.answers.spawn(async move { (member, answer.await) });
                self.in_flight.insert(member, question);
            }
        }
        while let Ok(Some(ended)) = timeout(ANSWER_WAIT, self.answers.join_next()).await {
            let Ok((member, answer)) = ended else {
                continue;
            };
            self.in_flight.remove(&member);
            match answer {
                Ok(list) => self.unapplied.push(list),
                // Other findings report a server that is down.
                Err(error) => {
                    self.asked.remove(&member);
                    debug!("a member's revocations are read later: {error:#}");
                }
            }
        }
        if !self.unapplied.is_empty() {
            let rest = node
                .postgres
                .ddl
                .follow_revocations(&self.unapplied, SUSPENSION)
                .await?;
            self.unapplied = rest.into_iter().collect();
        }
        Ok(())
    }
}
