//! Runs the lease of each home for which `[writes]` asks for one. `pgaa_core::failover::home_lease` decides.

mod change;
mod host;
mod moves;
mod report;

pub use change::pending_reason;
pub(super) use host::{LeaseHost, may_commit_alone, site_failover};
pub use moves::{await_backlogs, await_successors, hand_over, move_to};
pub use report::lease_findings;

use crate::local::providers;
use crate::state::context::FailoverContext;
use crate::state::home_lease::LeaseState;
use crate::state::periodic::Job;
use futures_util::future::join_all;
use host::OTHER_MODE;
use log::{debug, warn};
use pgaa_base::config::WriteMode;
use pgaa_base::deadlines::TimedAttempt;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease::{self, HomeLeaseHost, HomeRequest, HomeResponse};
use pgaa_core::ids::NodeId;
use pgaa_network::peer::{CallerWrites, Refusal};
use pgaa_postgres::HomeConnection;
use ring::digest::{SHA256, digest};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The interval between two readings of the home's sequences.
const SEQUENCES_PERIOD: Duration = Duration::from_secs(1);

/// The initial time limit for one reading of the home's sequences.
const READING_MAX: Duration = Duration::from_secs(15);

const REPLAY: Job = Job::polling("replaying late commits", Duration::from_secs(1))
    .in_stages(|stage| matches!(stage, Stage::Ready | Stage::Leaving));

/// Runs until the agent stops.
pub async fn run(node: Arc<FailoverContext>) {
    let mut unchanged = node.settings.writes.leased_homes();
    let is_changing = |key: &HomeKey| node.home_lease.pending_for(key).is_some();
    let changing: BTreeSet<HomeKey> = unchanged.extract_if(.., is_changing).collect();
    let after_change = async {
        change::apply_settings(&node).await;
        run_leases(&node, &changing).await;
    };
    let leased = node.settings.writes.leased_homes();
    let replay = || async { Ok(node.postgres.home.replay_late_commits(&leased).await?) };
    tokio::join!(
        after_change,
        run_leases(&node, &unchanged),
        REPLAY.repeat(&node, replay)
    );
    std::future::pending().await
}

async fn run_leases(node: &FailoverContext, keys: &BTreeSet<HomeKey>) {
    if !node.settings.policy.is_witness {
        // The wait can't fail, because the node owns the channel's sender.
        let _ = node.server.watch_migrated().wait_for(|it| *it).await;
    }
    let run_one = async |key| {
        let host = LeaseHost::new(node, key);
        tokio::join!(
            home_lease::maintain_lease(&host),
            support_home(node, &host.state),
            note_changes(node, &host.state)
        );
    };
    join_all(keys.iter().map(run_one)).await;
}

/// Backs the home of the current vote, and follows its sequences.
async fn support_home(node: &FailoverContext, lease: &LeaseState) {
    let mut votes = lease.watch_vote();
    loop {
        let (vote, host) = (*votes.borrow_and_update(), LeaseHost::new(node, &lease.key));
        let followed = vote
            .home
            .filter(|home| *home != node.id() && node.settings.writes.mode == WriteMode::Home)
            .filter(|_| !node.settings.policy.is_witness);
        let follow = async |home| loop {
            sleep(SEQUENCES_PERIOD).await;
            let Err(error) = follow_sequences(node, home).await;
            debug!("the sequences of the home are read later: {error:#}");
        };
        tokio::select! {
            biased;
            _ = votes.changed() => {}
            () = home_lease::renew_grant(&host, vote) => {}
            () = follow(followed.unwrap_or(node.id())), if followed.is_some() => {}
        }
    }
}

/// Reads the sequences from the home's server, which works while its agent is down.
async fn follow_sequences(node: &FailoverContext, home: NodeId) -> anyhow::Result<Infallible> {
    let mut connection = HomeConnection::open(&providers::member_server(node, home)?).await?;
    let mut last = String::new();
    loop {
        let attempt = TimedAttempt::start("reading the home's sequences", READING_MAX);
        let values = timeout(attempt.limit(), connection.sequence_values())
            .await
            .inspect_err(|_| attempt.note_expiry())??;
        attempt.note_success();
        let (home, planned) = (&node.postgres.home, home_lease::Succession::Planned);
        if values != last
            && home
                .follow_sequences(std::slice::from_ref(&values), planned)
                .await?
        {
            last = values;
        }
        // With thousands of sequences it takes seconds.
        let pause = attempt.elapsed() * 20;
        if pause > SEQUENCES_PERIOD * 2 {
            sleep(pause).await;
        }
        node.clocks.pulse(SEQUENCES_PERIOD).await;
    }
}

/// Records that this node has become the home, and ends the sessions that must follow another one.
async fn note_changes(node: &FailoverContext, lease: &LeaseState) {
    let mut view = lease.watch_view();
    let me = Some(node.id());
    let mut known = lease.vote().home;
    while view.changed().await.is_ok() {
        let home = view.borrow_and_update().0.home;
        if home.is_none() || home == known {
            continue;
        }
        if home == me {
            match lease.key.site() {
                None => node.record_event(
                    EventKind::HomeTaken,
                    "this node holds the lease of the home",
                ),
                Some(site) => node.record_event(
                    EventKind::SiteHomeTaken,
                    format!("this node holds the lease of the home of the site {site}"),
                ),
            }
        } else if known == me
            && let Err(error) = node
                .postgres
                .home
                .end_stateful_sessions(node.settings.writes.roles_of(&lease.key))
                .await
        {
            warn!("sessions with advisory locks stay on this former home: {error}");
        }
        known = home;
    }
}

/// This node's `[writes]`, in the form in which it is sent with each request about one home.
fn own_writes(node: &FailoverContext, lease: &LeaseState) -> CallerWrites {
    let writes = &node.settings.writes;
    let roles: BTreeSet<&str> = writes
        .roles_of(&lease.key)
        .into_iter()
        .flatten()
        .map(String::as_str)
        .collect();
    let roles = digest(&SHA256, Vec::from_iter(roles).join("\0").as_bytes());
    let changed_in = lease.change_voter(|voter| voter.changed_in());
    CallerWrites {
        home: lease.key.clone(),
        mode: writes.mode,
        roles: roles
            .as_ref()
            .first_chunk()
            .map_or(0, |it| u64::from_be_bytes(*it))
            | 1,
        is_changing: changed_in.flatten().is_some(),
    }
}

/// Answers a member's request. `caller` describes that member's `[writes]`.
pub async fn answer_request(
    node: &FailoverContext,
    from: NodeId,
    request: HomeRequest,
    caller: CallerWrites,
) -> Result<HomeResponse, Refusal> {
    let (key, writes) = (&caller.home, &node.settings.writes);
    let host = LeaseHost::new(node, key);
    let (own, pending) = (
        own_writes(node, &host.state),
        node.home_lease.pending_for(key),
    );
    // Different roles cause a refusal only during a change of `[writes]`, or for a site's home. Otherwise members with different
    // `home_roles` must still be able to elect the home of the mesh.
    let has_other_roles = ![0, own.roles].contains(&caller.roles)
        && (own.is_changing || caller.is_changing || key.site().is_some());
    let is_prepared = match request {
        _ if own.mode != caller.mode || has_other_roles => false,
        HomeRequest::Release if pending.as_ref().is_some_and(|it| !it.is_closed) => {
            if node.postgres.home.has_lease_functions().await.is_err() {
                // With this refusal the caller treats this node as silent, so the other members continue as after a failure.
                return Err(Refusal::new("no_server", "this node's server is down"));
            }
            false
        }
        HomeRequest::Release => true,
        _ if pending.is_some() || !writes.has_lease_for(key) => false,
        // A server that is down takes no writes.
        HomeRequest::Poll if !node.settings.policy.is_witness => {
            !matches!(node.postgres.home.enforces(key, writes).await, Ok(false))
        }
        HomeRequest::Poll
        | HomeRequest::Vote { .. }
        | HomeRequest::Fence
        | HomeRequest::TakeOver { .. }
        | HomeRequest::Store(_) => true,
    };
    if !is_prepared {
        return Err(Refusal::new(
            OTHER_MODE,
            "this node has another [writes] setting",
        ));
    }
    Ok(home_lease::answer_request(&host, from, request).await)
}

/// Extends this node's grants when the agent stops, so that the homes keep their leases until it is back. [`run`] must have ended.
pub async fn cover_restart(node: &FailoverContext) {
    let extend = async |host: LeaseHost<'_>| {
        timeout(host.pace().length, home_lease::extend_for_restart(&host)).await
    };
    join_all(LeaseHost::all(node).into_iter().map(extend)).await;
}
