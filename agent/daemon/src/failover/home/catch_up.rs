//! Measures how far this node has applied a member's commits.

use super::sends_changes;
use crate::failover::durability;
use crate::failover::pings::home_pace;
use crate::failover::sickness::health_of;
use crate::local::providers;
use crate::state::context::FailoverContext;
use anyhow::Context;
use log::debug;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home_lease::Positions;
use pgaa_core::ids::{Lsn, NodeId, pglogical_node_name};
use pgaa_postgres::HomeConnection;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(100);

/// How long one call waits for a position. Between two calls, the member's server must still answer.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Catches up with the member again and again, until the task is dropped.
pub async fn follow(node: Arc<FailoverContext>, member: NodeId) {
    let (homes, mut link) = (&node.failover.homes, Link::default());
    loop {
        let begun = homes.now();
        match catch_up_with_server(&node, member, &mut link).await {
            Ok(()) => homes.note_caught_up(member, |it| it.with_server = Some(begun)),
            Err(error) => {
                debug!("the position of {member} is unknown: {error:#}");
                let begun = homes.now();
                match has_received(&node, member).await {
                    Ok(true) => homes.note_caught_up(member, |it| it.with_received = Some(begun)),
                    Ok(false) => {}
                    Err(error) => debug!("the changes of {member} can't be awaited: {error:#}"),
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// The connection to a member's server, between two rounds.
#[derive(Default)]
struct Link {
    kept: Option<HomeConnection>,
    /// The attempt to connect. It outlives a round that times out, or a slow server would never be reached.
    login: JoinSet<anyhow::Result<HomeConnection>>,
}

impl Link {
    async fn take(
        &mut self,
        node: &FailoverContext,
        member: NodeId,
    ) -> anyhow::Result<HomeConnection> {
        if let Some(connection) = self.kept.take() {
            return Ok(connection);
        }
        if self.login.is_empty() {
            let server = providers::member_server(node, member)?;
            self.login
                .spawn(async move { Ok(HomeConnection::open(&server).await?) });
        }
        self.login.join_next().await.context("no login runs")??
    }
}

/// The member's name in pglogical.
fn provider_name(node: &FailoverContext, member: NodeId) -> anyhow::Result<String> {
    let epoch = node.cluster.with_roster(|it| it.epoch(member)).flatten();
    Ok(pglogical_node_name(
        member,
        epoch.context("it is no member")?,
    ))
}

/// Returns when this node has applied all that the member's server had committed when this function was called. It doesn't need the
/// member's agent.
async fn catch_up_with_server(
    node: &FailoverContext,
    member: NodeId,
    link: &mut Link,
) -> anyhow::Result<()> {
    let (homes, pace) = (&node.failover.homes, home_pace(node));
    let answer_max = || match homes.peers.lock().get(&member) {
        Some(peer) if peer.is_heard(&pace, homes.now()) => pace.answer_age_max + pace.silent_max,
        Some(_) | None => pace.silent_max,
    };
    let ensure_sending = || {
        let sends = |it: &Roster| {
            it.records
                .get(&member)
                .is_some_and(|it| sends_changes(it.state))
        };
        anyhow::ensure!(
            node.cluster.with_roster(sends) == Some(true),
            "it sends no changes"
        );
        // A hung disk reports no position, and stalled senders or a stalled link never deliver it.
        let health = health_of(node, member);
        let has_stalled = health.is_reachable() && !health.commits() && !health.is_ambiguous;
        anyhow::ensure!(!has_stalled, "its server has stalled");
        Ok(())
    };
    ensure_sending()?;
    let read = async {
        let mut connection = link.take(node, member).await?;
        let position = connection.flush_position().await?;
        anyhow::Ok((connection, position))
    };
    let (mut connection, position) = timeout(answer_max(), read).await??;
    let provider = provider_name(node, member)?;
    loop {
        let applied = node
            .postgres
            .home
            .await_applied(&provider, position, WAIT_MAX);
        if applied
            .await?
            .context("this node doesn't subscribe to it")?
        {
            link.kept = Some(connection);
            return Ok(());
        }
        ensure_sending()?;
        timeout(answer_max(), connection.flush_position()).await??;
    }
}

/// Has this node applied all changes of `member` that this node, or any member that answers, has received?
async fn has_received(node: &FailoverContext, member: NodeId) -> anyhow::Result<bool> {
    let (homes, pace, provider) = (
        &node.failover.homes,
        home_pace(node),
        provider_name(node, member)?,
    );
    // The spool of a stream without an apply worker counts only with synchronous copies. Without them no commit was guaranteed to survive a
    // failover, so a transaction that keeps failing must not block one.
    let has_copies = durability::has_copies(node);
    let own = node
        .postgres
        .replication
        .spooled_positions(has_copies)
        .await?
        .remove(&provider);
    let furthest = {
        let peers = homes.peers.lock();
        let heard = peers.values().filter(|it| it.is_heard(&pace, homes.now()));
        heard
            .filter_map(|it| it.envelope.received.get(&member).copied())
            .chain(own)
            .max()
    };
    let applied =
        node.postgres
            .home
            .await_applied(&provider, furthest.unwrap_or_default(), WAIT_MAX);
    Ok(applied.await?.unwrap_or(true))
}

/// How far this node has the changes of these members, according to the last observation. With synchronous copies, changes in the spool
/// count too.
pub fn received_of(node: &FailoverContext, members: &[NodeId]) -> Positions {
    let (facts, has_copies) = (node.server.last_facts(), durability::has_copies(node));
    let received = |member: &NodeId| {
        let provider = provider_name(node, *member).ok()?;
        let mut subscriptions = facts.as_ref()?.subscriptions.values();
        let found = subscriptions.find(|it| it.provider == provider)?;
        let spooled = if has_copies {
            found.order.receiver.received
        } else {
            Lsn(0)
        };
        Some((*member, found.position.max(spooled)))
    };
    members.iter().filter_map(received).collect()
}
