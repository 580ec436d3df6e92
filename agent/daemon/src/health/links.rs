//! Probes the servers of providers that a stream waits for, that are relayed, or that relay. At rest it probes none.
//!
//! Gossip can't tell this: it reaches a member through others, and doesn't use PostgreSQL's port.

use crate::failover::knock::knock;
use crate::failover::sickness::{ANSWER_MAX, LOGIN_MAX, health_of};
use crate::local::providers;
use crate::state::context::HealthContext;
use futures_util::future::join_all;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{NodeId, pglogical_node_name};
use pgaa_core::observed::{Link, PostgresFacts, Route, SubscriptionFacts};
use pgaa_core::replication::stall::{SenderObservation, observation_interval};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

struct Target {
    node: NodeId,
    /// The slot for this node, while it is relayed.
    slot: Option<String>,
}

/// Asks a provider whether its slot for this node is free. It outlasts a round, because an abandoned login would only add to an overload.
type Question = JoinHandle<bool>;

/// Runs until the agent stops.
pub async fn run(node: Arc<HealthContext>) {
    let mut reports = node.watch_status();
    let mut questions = BTreeMap::<NodeId, Question>::new();
    while reports.changed().await.is_ok() {
        let found = node.server.last_facts().and_then(|facts| {
            node.cluster
                .with_roster(|roster| probe_targets(roster, &facts))
        });
        let targets = found.unwrap_or_default();
        let mut earlier = std::mem::take(&mut questions);
        let probes = targets
            .iter()
            .map(|target| probe_link(&node, target, earlier.remove(&target.node)));
        let mut links = BTreeMap::new();
        for (target, (link, question)) in targets.iter().zip(join_all(probes).await) {
            links.extend(link.map(|it| (target.node, it)));
            questions.extend(question.map(|it| (target.node, it)));
        }
        if std::mem::replace(&mut *node.health.links.lock(), links.clone()) != links {
            node.cluster.changed.notify_one();
        }
        if !targets.is_empty() {
            sleep(observation_interval(targets.len())).await;
        }
    }
}

fn probe_targets(roster: &Roster, facts: &PostgresFacts) -> Vec<Target> {
    let orders = || facts.subscriptions.values().map(|it| &it.order);
    let is_relayed = |it: &SubscriptionFacts| matches!(it.order.route, Route::Relayed(_));
    let matters = |(name, it): &(&String, &SubscriptionFacts)| {
        is_relayed(it)
            || orders().any(|order| matches!(&order.route, Route::Relayed(peer) if peer == *name))
            || orders().any(|order| {
                order
                    .awaited
                    .as_ref()
                    .is_some_and(|awaited| awaited.author == it.provider)
            })
    };
    let target = |(_, it): (&String, &SubscriptionFacts)| {
        let mut records = roster.records.values();
        let record =
            records.find(|record| pglogical_node_name(record.node, record.epoch) == it.provider)?;
        Some(Target {
            node: record.node,
            slot: is_relayed(it).then(|| it.slot.clone()),
        })
    };
    facts
        .subscriptions
        .iter()
        .filter(matters)
        .filter_map(target)
        .collect()
}

/// Also returns the question if it is still open.
async fn probe_link(
    node: &HealthContext,
    target: &Target,
    earlier: Option<Question>,
) -> (Option<Link>, Option<Question>) {
    // The kernel of a stalled server would still accept the connection.
    let failover = &node.for_failover;
    if !health_of(failover, target.node).commits()
        || knock(failover, target.node).await != Some(true)
    {
        return (Some(Link::Broken), None);
    }
    let Some(mut question) = earlier.or_else(|| ask(node, target)) else {
        return (None, None);
    };
    match timeout(ANSWER_MAX, &mut question).await {
        Ok(is_free) => (is_free.is_ok_and(|it| it).then_some(Link::Free), None),
        Err(_) => (None, Some(question)),
    }
}

fn ask(node: &HealthContext, target: &Target) -> Option<Question> {
    let slot = target.slot.clone()?;
    let server = providers::member_server(node, target.node).ok()?;
    Some(tokio::spawn(async move {
        let server = server.with_login_timeout(LOGIN_MAX);
        let sender = timeout(LOGIN_MAX + ANSWER_MAX, server.sender(&slot)).await;
        sender == Ok(SenderObservation::Answered(None))
    }))
}
