//! Delays systemd's stop of the local server while another member stops, restarts or catches up.
//!
//! A cloud may cut the power long before that wait ends. So the node is drained when the wait begins, if another server can take its
//! applications.

use super::drain::{Drained, drain_node};
use crate::state::context::FailoverContext;
use futures_util::future::join_all;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::NodeId;
use pgaa_core::status::StatusReport;
use pgaa_network::peer::PeerError;
use pgaa_network::telemetry::readiness::unready_reason;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// A member that has been down for this long is assumed not to be restarting. The time is long enough for a reboot.
const ABSENCE_MAX: Duration = Duration::from_secs(120);

/// The longest wait. `pgaa-drain@.service` allows for it.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// A server with less lag has caught up. The packaged load balancer has the same bound.
const LAG_MAX: Duration = Duration::from_secs(2);

const PERIOD: Duration = Duration::from_millis(500);

/// The reason given for a drain while the node still waits for its turn to stop.
const AWAITS_TURN: &str = "PostgreSQL stops soon";

/// While this exists, other members wait.
#[must_use]
pub struct Turn(Arc<FailoverContext>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.failover.turns.lock().dequeue();
    }
}

/// Returns when this node need not wait for any other member, or after [`WAIT_MAX`]. The node may have been drained by then.
pub async fn await_turn(node: &Arc<FailoverContext>) -> (Turn, Option<Drained>) {
    let (ticket, turn) = (node.failover.turns.lock().enqueue(), Turn(Arc::clone(node)));
    let (begun, mut named, mut drained) = (node.clocks.mono(), None, None);
    while node.clocks.mono().since(begun) < WAIT_MAX && (drained.is_some() || is_serving(node)) {
        let answers = ask_members(node, ticket).await;
        let Some(&member) = answers.blocking.first() else {
            break;
        };
        if named.replace(member) != Some(member) {
            let name = node.cluster.with_roster(|it| it.name_of(member));
            let name = name.unwrap_or_default();
            node.record_event(
                EventKind::Draining,
                format!("PostgreSQL stops when {name} has restarted and caught up"),
            );
        }
        if !has_ready_server(&node.status(), &answers.staying) {
            drained = None;
        } else if drained.is_none() {
            drained = Some(drain_node(node, AWAITS_TURN).await);
        }
        sleep(PERIOD).await;
    }
    (turn, drained)
}

/// A node that serves no applications can stop at once.
fn is_serving(node: &FailoverContext) -> bool {
    node.failover.draining().is_none()
        && unready_reason(&node.status(), Duration::ZERO, None).is_none()
}

fn has_ready_server(report: &StatusReport, among: &[NodeId]) -> bool {
    let mut members = report.members.iter().filter(|it| among.contains(&it.node));
    members.any(|it| it.state == Some(NodeState::Ready) && it.gate_open)
}

/// The members that were heard recently.
#[derive(Default)]
struct StopOrder {
    /// The members that this node must wait for.
    blocking: Vec<NodeId>,
    /// The members that stop after this node, or not at all.
    staying: Vec<NodeId>,
}

async fn ask_members(node: &FailoverContext, ticket: u64) -> StopOrder {
    let heard = node
        .failover
        .answers
        .recent(node.clocks.mono(), ABSENCE_MAX);
    let mut members = node.cluster.others();
    members.retain(|(it, _)| heard.contains(it));
    let replies = join_all(
        members
            .iter()
            .map(|(it, at)| node.peers.must_wait(*it, *at, ticket)),
    )
    .await;
    let mut answers = StopOrder::default();
    for ((member, _), answer) in members.iter().zip(replies) {
        match answer {
            Ok(false) | Err(PeerError::Outdated(_)) => answers.staying.push(*member),
            Ok(true) | Err(_) => answers.blocking.push(*member),
        }
    }
    answers
}

/// Answers a member that wants to stop its server.
pub fn must_wait(node: &FailoverContext, from: NodeId, ticket: u64) -> bool {
    let report = Arc::clone(&node.status());
    let is_recent = node
        .clocks
        .wall()
        .0
        .saturating_sub(report.node.since.0)
        .unsigned_abs()
        < ABSENCE_MAX.as_secs() * 1000;
    let is_returning = match report.node.state {
        NodeState::Booting | NodeState::Configuring => is_recent,
        NodeState::Ready if is_recent && !node.settings.policy.is_witness => {
            unready_reason(&report, Duration::ZERO, Some(LAG_MAX)).is_some()
        }
        NodeState::Ready
        | NodeState::Discovering
        | NodeState::Forming
        | NodeState::Enrolling
        | NodeState::WaitingForClock
        | NodeState::Joining
        | NodeState::Resyncing
        | NodeState::Leaving
        | NodeState::Left
        | NodeState::Quarantined => false,
    };
    let precedes = node
        .failover
        .turns
        .lock()
        .precedes(node.id(), (ticket, from));
    match *node.failover.draining() {
        // Two members that await their turns must not wait for each other.
        Some(AWAITS_TURN) => precedes,
        Some(_) => true,
        None => precedes || is_returning,
    }
}
