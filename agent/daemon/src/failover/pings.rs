//! Pings each member one to five times a second, to know which members answer right now.
//!
//! Gossip takes seconds to report a member as down, so that it tolerates machines that pause for a moment. Applications that write to the
//! home would have to wait that long. Each ping also carries both members' messages about the homes.
//!
//! Must not decide who is the home.

use crate::state::agent::AgentState;
use crate::state::context::FailoverContext;
use futures_util::future::join_all;
use pgaa_base::config::NetworkProfile;
use pgaa_core::cluster::versions::Release;
use pgaa_core::failover::home::HomePace;
use pgaa_core::ids::NodeId;
use pgaa_network::peer::HomeEnvelope;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How fast the home moves. Asking often costs a node at rest as much as everything else that its agent does.
#[must_use]
pub fn home_pace(node: &AgentState) -> HomePace {
    let network = &node.settings.network;
    let is_awaited = network.probes.is_some() || node.settings.writes.has_lease();
    match network.profile {
        NetworkProfile::Lan if is_awaited => HomePace::FAST,
        NetworkProfile::Lan | NetworkProfile::Wan => HomePace::SLOW,
    }
}

/// Asks until the task is dropped, and wakes the loop when somebody begins or ceases to answer.
pub async fn request_all(node: Arc<FailoverContext>) {
    let pace = home_pace(&node);
    let mut questions = JoinSet::new();
    let mut before = BTreeSet::new();
    loop {
        // None takes longer than an answer counts, so they don't pile up.
        while questions.try_join_next().is_some() {}
        for (member, address) in node.cluster.others() {
            let question = ping_member(Arc::clone(&node), member, address);
            questions.spawn(timeout(pace.answer_age_max, question));
        }
        let answering = node
            .failover
            .answers
            .recent(node.clocks.mono(), pace.answer_age_max);
        if answering != before {
            before = answering;
            node.cluster.changed.notify_one();
        }
        tokio::select! {
            () = node.clocks.pulse(pace.ping_period) => {}
            () = node.failover.homes.message_changed.notified() => {}
        }
    }
}

async fn ping_member(node: Arc<FailoverContext>, member: NodeId, address: SocketAddr) {
    let sent_at = node.clocks.mono();
    let generation = node.identity.generation();
    let (homes, pace) = (&node.failover.homes, home_pace(&node));
    let (ours, asked_at) = (homes.envelope_for(member, &pace), homes.now());
    let reply = node
        .peers
        .exchange_homes((member, address), generation, &ours);
    let Ok((their_generation, theirs)) = reply.await else {
        return;
    };
    node.cluster.note_ping(member, sent_at);
    let release = node
        .cluster
        .with_roster(|roster| Release::running(roster.record(member)?, their_generation));
    let is_outdated = release.flatten() == Some(Release::Outdated);
    node.peers.set_outdated(member, is_outdated);
    if !is_outdated && let Some(theirs) = theirs {
        homes.note_reply(member, theirs, asked_at, &pace);
        node.failover
            .answers
            .note(member, sent_at, node.clocks.mono());
    }
}

/// Takes the envelope of a member's ping, and returns this node's.
pub fn answer_ping(node: &FailoverContext, from: NodeId, theirs: HomeEnvelope) -> HomeEnvelope {
    node.failover.homes.note_envelope(from, theirs);
    node.failover.homes.envelope_for(from, &home_pace(node))
}

/// Announces that the agent is about to restart with new settings, so that the members don't take its homes over meanwhile.
pub async fn announce_restart(node: &Arc<FailoverContext>) {
    let homes = &node.failover.homes;
    homes
        .keeper
        .with(|keeper, now| keeper.announce_restart(now));
    let (mut others, pace) = (node.cluster.others(), home_pace(node));
    let answering = node
        .failover
        .answers
        .recent(node.clocks.mono(), pace.answer_age_max);
    others.retain(|(member, _)| answering.contains(member));
    let pings = others
        .into_iter()
        .map(|(member, address)| ping_member(Arc::clone(node), member, address));
    let _ = timeout(pace.silent_max, join_all(pings)).await;
}
