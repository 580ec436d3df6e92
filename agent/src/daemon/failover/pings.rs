//! Pings each member one to five times a second, to know which answer right now. Gossip takes seconds to tell that one
//! has gone, so that it forgives machines that stand still for a moment; applications that write to the home would wait
//! for it.
//!
//! Must not decide who is the home.

use crate::config::NetworkProfile;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::FailoverContext;
use pgaa_core::failover::home::HomePace;
use pgaa_core::ids::NodeId;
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
        node.clocks.pulse(pace.ping_period).await;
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
    }
}

async fn ping_member(node: Arc<FailoverContext>, member: NodeId, address: SocketAddr) {
    let sent_at = node.clocks.mono();
    let generation = node.identity.generation();
    if node.peers.ping(member, address, generation).await.is_ok() {
        node.failover.answers.note(member, sent_at);
        node.cluster.note_ping(member, sent_at);
    }
}
