//! Fills the table of `pgaa_core::failover::sickness`: probes this node's server and those of the members.

use super::knock::knock;
use crate::local::providers;
use crate::state::context::FailoverContext;
use log::{debug, info, trace};
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::EdgeState;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home::{HomeKey, HomePace};
use pgaa_core::failover::sickness::{PERIOD, Sample, ServerHealth, Sickness};
use pgaa_core::finding::Finding;
use pgaa_core::ids::NodeId;
use pgaa_core::observed::ProbedPeers;
use pgaa_postgres::{HomeConnection, Source, SourceError, WireError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// Besides the home, a node probes only so many members.
const NEIGHBOURS: usize = 2;

/// A probe that waits for longer starts over, because TCP may take minutes to retry. A flush gets longer, because each one that hangs
/// keeps its server process.
pub const ANSWER_MAX: Duration = Duration::from_secs(10);
const FLUSH_MAX: Duration = Duration::from_secs(60);

/// A login to an overloaded server may take this long. A knock finds an unreachable one much sooner.
pub const LOGIN_MAX: Duration = Duration::from_secs(60);

/// With less room no table can grow.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// Runs until the agent stops.
pub async fn run(node: Arc<FailoverContext>) {
    let (mut tasks, mut probed, mut sick) = (
        JoinSet::new(),
        BTreeMap::<NodeId, AbortHandle>::new(),
        Vec::new(),
    );
    let mut obstacle = None;
    loop {
        node.clocks.pulse(PERIOD).await;
        let own = own_obstacle(&node);
        node.failover.health.lock().note_own(own);
        let home = if node.settings.writes.has_lease_for(&HomeKey::Mesh) {
            node.home_lease.of(&HomeKey::Mesh).vote().home
        } else {
            node.status().home.mesh
        };
        let found = node.failover.health.lock().review(home, node.clocks.mono());
        if (&found, own) != (&sick, obstacle) {
            info!("the servers that fail their probes: {found:?}; this one's obstacle: {own:?}");
            (sick, obstacle) = (found, own);
            node.cluster.changed.notify_one();
        }
        let watched = sick
            .iter()
            .map(|(member, _)| *member)
            .chain(home)
            .chain(node.home_lease.all().filter_map(|it| it.vote().home))
            .chain(silent_provider(&node))
            .collect();
        let wanted = node
            .cluster
            .with_roster(|roster| targets(roster, node.id(), &watched));
        let wanted = wanted
            .filter(|_| node.cluster.lifecycle().stage == Stage::Ready)
            .filter(|_| !node.settings.stall_timeout.is_zero())
            .unwrap_or_default();
        for (member, task) in probed.extract_if(.., |member, _| !wanted.contains(member)) {
            task.abort();
            node.failover.health.lock().note_error(member);
        }
        for member in wanted {
            probed
                .entry(member)
                .or_insert_with(|| tasks.spawn(probe_repeatedly(Arc::clone(&node), member)));
        }
        while tasks.try_join_next().is_some() {}
    }
}

/// A member whose agent answers, but whose changes don't arrive. It needn't be a neighbour.
fn silent_provider(node: &FailoverContext) -> Option<NodeId> {
    let (reach, status) = (node.cluster.reach(node.clocks.mono()), node.status());
    let edges = status.edges.iter();
    let silent =
        edges.filter(|it| it.subscriber == node.id() && it.state != EdgeState::Replicating);
    silent
        .map(|it| it.provider)
        .find(|it| reach.get(it) == Some(&Reach::Up))
}

fn targets(roster: &Roster, me: NodeId, watched: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let ring = roster.records.range(me..).chain(roster.records.range(..me));
    let serving = ring
        .filter(|(_, it)| it.is_compared())
        .map(|(member, _)| *member);
    serving
        .enumerate()
        .filter(|(place, member)| *place <= NEIGHBOURS || watched.contains(member))
        .map(|(_, member)| member)
        .collect()
}

async fn probe_repeatedly(node: Arc<FailoverContext>, member: NodeId) {
    let (health, mut connection) = (&node.failover.health, None);
    let mut answer_max = ANSWER_MAX;
    loop {
        let (step, mut steps) = tokio::sync::watch::channel(Sickness::Silent);
        let on_step = |next| {
            step.send_replace(next);
            health.lock().note_step(member, next, node.clocks.mono());
        };
        let expiry = async {
            if timeout(answer_max, steps.wait_for(|it| *it == Sickness::Disk))
                .await
                .is_ok()
            {
                tokio::time::sleep(FLUSH_MAX).await;
            }
        };
        let outcome = tokio::select! {
            outcome = probe(&node, member, connection.take(), on_step) => outcome,
            () = expiry => {
                // Each new attempt adds a login to a server that may only be overloaded.
                if *step.borrow() == Sickness::Silent {
                    answer_max = LOGIN_MAX.min(answer_max * 2);
                }
                continue;
            }
            () = await_unreachable(&node, member) => continue,
        };
        match outcome {
            Ok((kept, sample)) => {
                (connection, answer_max) = (Some(kept), ANSWER_MAX);
                trace!("the probe of {member}: {sample:?}");
                health
                    .lock()
                    .note_sample(member, sample, node.clocks.mono());
                // The last report stands in for a new one only while it names the right holder of the lease.
                if member == node.id() && node.home_lease.agrees_with(&node.status().home) {
                    node.failover.balancers.note_server_well(node.clocks.mono());
                }
            }
            // A link that drops packets ends connections too.
            Err(error)
                if matches!(
                    error.downcast_ref(),
                    Some(SourceError::Wire(
                        WireError::TimedOut { .. } | WireError::Lost { .. }
                    ))
                ) => {}
            Err(error) => {
                debug!("the probe of {member} failed: {error:#}");
                health.lock().note_error(member);
                // A server logs each statement that it refuses, so probe it less often then.
                let has_refused = *step.borrow() == Sickness::Disk;
                tokio::time::sleep(if has_refused { FLUSH_MAX / 4 } else { PERIOD }).await;
            }
        }
        node.clocks.pulse(PERIOD).await;
    }
}

/// Returns when the member's machine doesn't answer while a probe waits.
async fn await_unreachable(node: &Arc<FailoverContext>, member: NodeId) {
    loop {
        tokio::time::sleep(PERIOD).await;
        if member != node.id() && knock(node, member).await.is_none() {
            return;
        }
    }
}

async fn probe(
    node: &FailoverContext,
    member: NodeId,
    kept: Option<HomeConnection>,
    on_step: impl Fn(Sickness),
) -> anyhow::Result<(HomeConnection, Sample)> {
    on_step(Sickness::Silent);
    let mut connection = match kept {
        Some(connection) => connection,
        None if member == node.id() => {
            let local = node.postgres.replication.local_conninfo()?;
            HomeConnection::open(&Source::new(&node.settings, local.clone(), local)).await?
        }
        None => {
            let server = providers::member_server(node, member)?;
            HomeConnection::open(&server.with_login_timeout(LOGIN_MAX)).await?
        }
    };
    let was_late = node.failover.health.lock().was_late_recently(member);
    let sample = connection.probe(was_late, on_step).await?;
    Ok((connection, sample))
}

/// What a small commit on an open connection can't show about this node's server.
fn own_obstacle(node: &FailoverContext) -> Option<Sickness> {
    let disk = nix::sys::statvfs::statvfs(&node.settings.postgres.data_dir.join("base"));
    if disk
        .is_ok_and(|it| it.blocks_available().saturating_mul(it.fragment_size()) < FREE_BYTES_MIN)
    {
        return Some(Sickness::DiskFull);
    }
    if node
        .server
        .last_facts()
        .is_some_and(|it| it.storage.is_out_of_ids())
    {
        return Some(Sickness::OutOfIds);
    }
    let answering = node
        .failover
        .answers
        .recent(node.clocks.mono(), HomePace::SLOW.answer_age_max);
    let reported = node
        .cluster
        .with_roster(|roster| Sickness::reported_of(node.id(), roster, &answering))?;
    // A lease's holder doesn't depend on the changes of other homes.
    reported.filter(|it| *it != Sickness::Behind || !node.home_lease.holds_any())
}

/// The table's row for a member, or for this node.
pub fn health_of(node: &FailoverContext, member: NodeId) -> ServerHealth {
    node.failover.health.lock().of(member, node.clocks.mono())
}

/// For the main loop.
pub fn observe_peers(node: &FailoverContext) -> ProbedPeers {
    let writer = node.home_lease.holder(&HomeKey::Mesh);
    node.failover
        .health
        .lock()
        .observe_peers(writer, node.clocks.mono())
}

/// One for each sick server.
pub fn sickness_findings(node: &FailoverContext) -> Vec<Finding> {
    let of_all = |roster: &Roster| {
        let (health, now) = (node.failover.health.lock(), node.clocks.mono());
        let servers = roster.records.values();
        Vec::from_iter(servers.filter_map(|it| health.finding(it.node, it.name.as_str(), now)))
    };
    let mut findings = node.cluster.with_roster(of_all).unwrap_or_default();
    findings.extend(node.failover.health.lock().refusal().map(|it| it.finding()));
    findings
}
