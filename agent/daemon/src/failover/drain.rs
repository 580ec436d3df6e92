//! Moves applications to other nodes before this one refuses connections on purpose.
//!
//! The node refuses load balancers. Open connections stay, and poolers replace them between two transactions. Other nodes take over this
//! node's homes. In the second half of `network.drain_s` the remaining sessions are ended, each after its transaction.

use super::home::{POLL_PERIOD, POOLED_AGE_MAX, await_keeper};
use crate::state::context::FailoverContext;
use log::debug;
use pgaa_base::events::EventKind;
use pgaa_core::failover::home::{HomeKeeper, HomeKey};
use pgaa_core::status::StatusReport;
use pgaa_core::text::count_noun;
use pgaa_network::control::ActOutcome;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A load balancer asks every few seconds. Where none has asked for this long, nobody is waited for.
const PROBED_WITHIN: Duration = Duration::from_secs(60);

/// The time until a load balancer has checked this node again: the packaged examples do so twice a second.
const REFUSAL_SEEN: Duration = Duration::from_millis(700);

/// How long a home without a lease keeps serving while its successor applies a backlog. After that, applications wait for the rest.
const SUCCESSOR_MAX: Duration = Duration::from_secs(10);

/// How long a hand-over may take beyond `network.drain_s`.
const FENCE_MAX: Duration = Duration::from_secs(5);

/// How long an agent that stops waits for its hand-overs. systemd gives it 20 s.
const STOP_MAX: Duration = Duration::from_secs(12);

/// How long systemd may take to restart a server that it was asked to restart.
const RESTART_MAX: Duration = Duration::from_secs(15);

/// While this exists, the node says no to load balancers.
#[must_use]
pub struct Drained(Arc<FailoverContext>);

impl Drop for Drained {
    fn drop(&mut self) {
        self.0.failover.set_draining(None);
        self.0.failover.set_retired(false);
        self.0.failover.balancers.set_avoided(false);
        self.0.failover.homes.woken.notify_one();
        self.0.cluster.changed.notify_one();
    }
}

/// Returns when the applications are gone, or have had their time.
pub async fn drain_node(node: &Arc<FailoverContext>, reason: &'static str) -> Drained {
    let _one_at_a_time = node.failover.lock_drain().await;
    let drained = Drained(Arc::clone(node));
    if node.failover.draining().is_some() {
        // `node restart` has moved them, and now systemd asks before it stops the server.
        return drained;
    }
    hand_over(node, reason).await;
    drained
}

/// Moves the homes, and ends the sessions.
async fn hand_over(node: &Arc<FailoverContext>, reason: &'static str) {
    let time_limit = node.settings.network.drain;
    let waits = has_balancers(node);
    // Once the balancers are refused, their applications wait for whatever a lease's successor has yet to apply.
    super::lease::await_backlogs(node).await;
    node.failover.balancers.set_avoided(true);
    // An enforced home refuses writes as soon as it has handed over, so the poolers must close their connections first.
    if node.home_lease.holds_any() {
        await_poolers(node, None).await;
    }
    retire(node, reason).await;
    super::lease::await_successors(node).await;
    if waits {
        let text = format!(
            "{reason}: applications have up to {} s to move to other nodes",
            time_limit.as_secs()
        );
        node.record_event(EventKind::Draining, text);
        let fenced = timeout(time_limit + FENCE_MAX, await_fences(node));
        let (left, _) = tokio::join!(move_away(node, time_limit), fenced);
        if left > 0 {
            let sessions = count_noun(left, "session", "sessions");
            let text = format!(
                "{reason}: terminating {sessions} whose transaction has outlasted network.drain_s"
            );
            node.record_event(EventKind::TransactionsCut, text);
        }
    }
}

/// Returns when this node has stopped serving all homes that have no lease.
async fn retire(node: &FailoverContext, reason: &'static str) {
    node.failover.set_draining(Some(reason));
    node.cluster.changed.notify_one();
    node.failover.homes.woken.notify_one();
    let _ = timeout(
        SUCCESSOR_MAX,
        await_keeper(node, |it| !it.awaits_successor()),
    )
    .await;
    node.failover.set_retired(true);
    node.failover.homes.woken.notify_one();
}

/// Returns when the successors have applied all that this node's applications wrote.
async fn await_fences(node: &FailoverContext) {
    await_keeper(node, |it| !it.is_handing_over()).await;
}

/// Hands this node's homes over before the agent stops, because load balancers can't use a server without its agent.
///
/// A lease alone is no reason for a hand-over, because the holder's server enforces the lease without the agent.
pub async fn before_agent_stops(node: &FailoverContext) {
    let is_needed = |it: &mut HomeKeeper, _| it.awaits_successor() || it.is_handing_over();
    if node.failover.homes.keeper.with(is_needed) {
        node.failover.balancers.set_avoided(true);
        let handed_over = async {
            retire(node, "the agent stops").await;
            tokio::join!(await_fences(node), super::lease::await_successors(node));
        };
        let _ = timeout(STOP_MAX, handed_over).await;
    }
}

/// Is there a load balancer to wait for?
fn has_balancers(node: &FailoverContext) -> bool {
    let balancers = &node.failover.balancers;
    balancers.probed_within(PROBED_WITHIN, node.clocks.mono())
        && !node.settings.network.drain.is_zero()
}

/// Waits until poolers have closed their connections for `home`, or for all homes if it is `None`. This node must already refuse the
/// balancers.
pub(super) async fn await_poolers(node: &FailoverContext, home: Option<&HomeKey>) {
    let roles = home.and_then(|it| node.settings.writes.roles_of(it));
    let closed = async {
        sleep(REFUSAL_SEEN).await;
        let instance = &node.postgres.instance;
        while node.failover.balancers.has_pooler(home, node.clocks.mono())
            || instance
                .has_young_sessions(POOLED_AGE_MAX, roles)
                .await
                .unwrap_or(false)
        {
            sleep(POLL_PERIOD).await;
        }
    };
    if has_balancers(node) {
        let time_limit = (node.settings.network.drain / 2).min(REFUSAL_SEEN + POOLED_AGE_MAX);
        let _ = timeout(time_limit, closed).await;
    }
}

/// Returns how many sessions are left.
async fn move_away(node: &Arc<FailoverContext>, time_limit: Duration) -> u64 {
    let begun = node.clocks.mono();
    let passed = || node.clocks.mono().since(begun);
    sleep(time_limit / 2).await;
    loop {
        let left = match node.postgres.instance.end_idle_sessions().await {
            Ok(left) => left,
            Err(error) => {
                debug!("sessions can't be ended before the server is: {error}");
                return 0;
            }
        };
        if left == 0 || passed() >= time_limit {
            return left;
        }
        sleep(POLL_PERIOD).await;
    }
}

/// `pgaa-agent node drain`: the server stops next, and may start again.
pub async fn before_stop(node: &Arc<FailoverContext>) -> ActOutcome {
    const REASON: &str = "PostgreSQL stops";
    let (_turn, drained) = super::turns::await_turn(node).await;
    let drained = match drained {
        Some(drained) => {
            // Applications that connect to the nodes directly may have reconnected since the early drain.
            let _one_at_a_time = node.failover.lock_drain().await;
            hand_over(node, REASON).await;
            drained
        }
        None => drain_node(node, REASON).await,
    };
    until_restarted(node, drained);
    let seconds = RESTART_MAX.as_secs();
    ActOutcome::done(format!(
        "applications are directed to other nodes. If PostgreSQL isn't stopped within {seconds} s, they come back"
    ))
}

/// Goes on saying no until a server that is restarted by somebody else is back.
pub fn until_restarted(node: &Arc<FailoverContext>, drained: Drained) {
    let mut status = node.watch_status();
    tokio::spawn(async move {
        let down = |report: &Arc<StatusReport>| report.node.postgres_error.is_some();
        let restarted = async {
            status.wait_for(down).await.is_ok()
                && status.wait_for(|report| !down(report)).await.is_ok()
        };
        // A server that restarted between two observations is back as well.
        let _ = timeout(RESTART_MAX, restarted).await;
        drop(drained);
    });
}
