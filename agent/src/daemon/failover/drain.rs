//! Moves applications to other nodes before this one refuses connections on purpose.
//!
//! First another node becomes the home. Then load balancers are turned away; open connections stay, and poolers replace
//! them between two transactions. In the second half of `network.drain_s` the sessions that are left end, each after
//! its transaction.
//!
//! An enforced home refuses writes as soon as it has handed over, so it turns the load balancers away before that.

use crate::control::ActOutcome;
use crate::daemon::state::context::FailoverContext;
use crate::events::EventKind;
use crate::telemetry::ProbeAnswer;
use log::debug;
use pgaa_core::status::StatusReport;
use pgaa_core::text::count_noun;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A load balancer asks every few seconds. Where none has asked for this long, nobody is waited for.
const PROBED_WITHIN: Duration = Duration::from_secs(60);

/// The time until a load balancer has asked the new home: the packaged example asks a node that said no four times a
/// second.
const HOME_SEEN: Duration = Duration::from_millis(300);

/// The time until a load balancer has checked this node again: the packaged examples do so twice a second.
const REFUSAL_SEEN: Duration = Duration::from_millis(700);

/// The packaged PgBouncer closes a connection after a second, and checks the idle ones three times a second.
const POOLED_AGE_MAX: Duration = Duration::from_millis(1700);

/// The interval of the check for sessions without a transaction.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// How long systemd may take to restart a server that it was asked to restart.
const RESTART_MAX: Duration = Duration::from_secs(15);

/// While this exists, the node says no to load balancers.
#[must_use]
pub struct Drained(Arc<FailoverContext>);

impl Drop for Drained {
    fn drop(&mut self) {
        self.0.failover.set_draining(None);
        self.0.failover.balancers.set_answer(ProbeAnswer::Now);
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
    let time_limit = node.settings.network.drain;
    let asked = node
        .failover
        .balancers
        .probed_within(PROBED_WITHIN, node.clocks.mono());
    let waits = asked && !time_limit.is_zero();
    if waits && node.home_lease.view().0.home == Some(node.id()) {
        node.failover.balancers.set_answer(ProbeAnswer::Avoid);
        let _ = timeout(
            (time_limit / 2).min(REFUSAL_SEEN + POOLED_AGE_MAX),
            await_poolers(node),
        )
        .await;
    } else if waits {
        let before = Arc::clone(&node.status());
        node.failover
            .balancers
            .set_answer(ProbeAnswer::Before(before));
    }
    node.failover.set_draining(Some(reason));
    node.cluster.changed.notify_one();
    super::lease::await_successor(node).await;
    if waits {
        let text = format!(
            "{reason}: applications have up to {} s to move to other nodes",
            time_limit.as_secs()
        );
        node.record_event(EventKind::Draining, text);
        let left = move_away(node, time_limit).await;
        if left > 0 {
            let sessions = count_noun(left, "session", "sessions");
            let text = format!(
                "{reason}: terminating {sessions} whose transaction has outlasted network.drain_s"
            );
            node.record_event(EventKind::TransactionsCut, text);
        }
    }
    node.failover.balancers.set_answer(ProbeAnswer::Avoid);
    drained
}

/// Waits until poolers have closed their connections.
async fn await_poolers(node: &FailoverContext) {
    sleep(REFUSAL_SEEN).await;
    while node
        .postgres
        .instance
        .has_young_sessions(POOLED_AGE_MAX)
        .await
        .unwrap_or(false)
    {
        sleep(POLL_PERIOD).await;
    }
}

/// Returns how many sessions are left.
async fn move_away(node: &Arc<FailoverContext>, time_limit: Duration) -> u64 {
    let begun = node.clocks.mono();
    let passed = || node.clocks.mono().since(begun);
    let me = node.id();
    let mut status = node.watch_status();
    let moved = |report: &Arc<StatusReport>| {
        report.home.mesh.is_some_and(|home| home != me) && report.home.site != Some(me)
    };
    // There may be nobody who can be the home.
    let _ = timeout(time_limit / 4, status.wait_for(moved)).await;
    sleep(HOME_SEEN.min(time_limit / 4)).await;
    node.failover.balancers.set_answer(ProbeAnswer::Avoid);
    sleep((time_limit / 2).saturating_sub(passed())).await;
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
    until_restarted(node, drain_node(node, "PostgreSQL stops").await);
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
