//! Delays systemd's stop of the local server while another member stops, restarts or catches up.

use crate::state::context::FailoverContext;
use futures_util::future::join_all;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::NodeId;
use pgaa_network::peer::PeerError;
use pgaa_network::telemetry::readiness::unready_reason;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A member that has been down for this long is assumed not to be restarting. The time is long enough for a reboot.
const ABSENCE_MAX: Duration = Duration::from_secs(120);

/// The longest wait. `pgaa-drain@.service` allows for it.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// A server with less lag has caught up. The packaged load balancer has the same bound.
const LAG_MAX: Duration = Duration::from_secs(2);

const PERIOD: Duration = Duration::from_millis(500);

/// While this exists, other members wait.
#[must_use]
pub struct Turn(Arc<FailoverContext>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.failover.turns.lock().dequeue();
    }
}

/// Returns when this node need not wait for any other member, or after [`WAIT_MAX`].
pub async fn await_turn(node: &Arc<FailoverContext>) -> Turn {
    let (ticket, turn) = (node.failover.turns.lock().enqueue(), Turn(Arc::clone(node)));
    let wait = async {
        let mut named = None;
        // A node that serves no applications can stop at once.
        while node.failover.draining().is_none()
            && unready_reason(&node.status(), Duration::ZERO, None).is_none()
            && let Some(member) = first_obstacle(node, ticket).await
        {
            if named.replace(member) != Some(member) {
                let name = node
                    .cluster
                    .with_roster(|it| it.name_of(member))
                    .unwrap_or_default();
                node.record_event(
                    EventKind::Draining,
                    format!("PostgreSQL stops when {name} has restarted and caught up"),
                );
            }
            sleep(PERIOD).await;
        }
    };
    let _ = timeout(WAIT_MAX, wait).await;
    turn
}

async fn first_obstacle(node: &FailoverContext, ticket: u64) -> Option<NodeId> {
    let heard = node
        .failover
        .answers
        .recent(node.clocks.mono(), ABSENCE_MAX);
    let mut members = node.cluster.others();
    members.retain(|(it, _)| heard.contains(it));
    let answers = join_all(
        members
            .iter()
            .map(|(it, at)| node.peers.must_wait(*it, *at, ticket)),
    )
    .await;
    let mut asked = members.into_iter().zip(answers);
    let blocking =
        asked.find(|(_, answer)| !matches!(answer, Ok(false) | Err(PeerError::Outdated(_))));
    blocking.map(|((member, _), _)| member)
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
    precedes || is_returning || node.failover.draining().is_some()
}
