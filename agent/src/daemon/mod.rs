//! The composition root: what ties the modules together, and the only place that spawns tasks.
//!
//! Everything an agent does runs in one of the tasks started here; when one of them ends, the
//! agent ends, and systemd starts it again.

mod api;
mod backup;
mod clock;
mod cluster;
mod conflicts;
mod failover;
mod health;
mod join;
mod local;
mod reconcile;
mod rows;
mod schema;
mod state;

use crate::clock::Clocks;
use crate::config::Settings;
use crate::events::EventKind;
use crate::telemetry::{Systemd, http, probes};
use crate::{control, peer};
use anyhow::{Context, bail};
use cluster::{
    address, certificates, clones, exchange, founding, gossip, keys, membership, roster, rotation,
};
use failover::{durability, pings};
use log::{info, warn};
use pgaa_core::ids::NodeId;
use reconcile::main_loop::Reconciler;
use reconcile::upgrade;
use rows::{check, incidents, keyless};
use state::context::DaemonContext;
pub use state::misconfigured::Misconfigured;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// How many nodes may wait to be asked for their records.
const HINTS_MAX: usize = 1024;

/// Runs the agent until it is told to stop. A restart of the agent is no leave: nothing is
/// removed, and PostgreSQL goes on.
pub async fn run(settings: Settings, systemd: Systemd) -> anyhow::Result<()> {
    let clocks = Clocks::start();
    upgrade::refuse_downgrade(&settings).await?;
    let node = Arc::new(DaemonContext::open(settings, clocks)?);
    let start = format!(
        "agent {} of node {} ({}) started, generation {}",
        env!("CARGO_PKG_VERSION"),
        node.settings.node.name,
        node.id(),
        node.identity.generation()
    );
    node.event(EventKind::Started, start);
    let (stop, stopped) = watch::channel(false);
    let mut tasks = spawn(&node, &systemd, &stopped).await?;
    let ended = tokio::select! {
        () = told_to_stop() => None,
        ended = tasks.join_next() => ended,
    };
    systemd.stopping();
    stop.send_replace(true);
    tasks.abort_all();
    failover::lease::cover_restart(&node.for_failover).await;
    if let Err(error) = node.cluster.store_roster() {
        warn!("the roster could not be stored: {error}");
    }
    match ended {
        None => {
            info!("stopping; PostgreSQL keeps running");
            Ok(())
        }
        Some(Ok((task, Ok(())))) => bail!("the task {task:?} ended, which it never should"),
        Some(Ok((task, Err(error)))) => Err(error.context(format!("the task {task:?} failed"))),
        Some(Err(error)) => Err(error).context("a task ended early"),
    }
}

async fn told_to_stop() {
    let terminate = signal(SignalKind::terminate());
    let interrupt = signal(SignalKind::interrupt());
    match (terminate, interrupt) {
        (Ok(mut terminate), Ok(mut interrupt)) => {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }
        (Err(error), _) | (_, Err(error)) => {
            warn!("signals can't be received: {error}");
            std::future::pending().await
        }
    }
}

type Tasks = JoinSet<(&'static str, anyhow::Result<()>)>;

/// Starts every task.
async fn spawn(
    node: &Arc<DaemonContext>,
    systemd: &Systemd,
    stopped: &watch::Receiver<bool>,
) -> anyhow::Result<Tasks> {
    let mut tasks = Tasks::new();
    let network = &node.settings.network;
    let address = (network.listen, network.grpc_port);
    let listener = TcpListener::bind(address).await.with_context(|| {
        format!(
            "TCP port {1} of {0} can't be bound; who has it: ss -ltnp 'sport = :{1}'",
            address.0, address.1
        )
    })?;
    let served = peer::serve(
        listener,
        Arc::clone(&node.credentials),
        Arc::new(api::pairing::PairingService(Arc::clone(node))),
        Arc::new(api::mesh::MeshService(Arc::clone(node))),
        stop_rings(stopped.clone()),
    );
    tasks.spawn(async move { ("peers", served.await.map_err(Into::into)) });
    let (paths, stop) = (node.settings.paths.clone(), stopped.clone());
    let acts = Arc::new(api::control::ControlService(Arc::clone(node)));
    tasks.spawn(async move { ("control", control::serve(&paths, acts, stop).await) });
    if let Some(address) = network.http {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("the health port {address} can't be bound"))?;
        let status = node.watch_status();
        let (clocks, balancers) = (
            node.clocks,
            Arc::clone(&node.for_failover.failover.balancers),
        );
        let names = network
            .names
            .iter()
            .cloned()
            .chain([node.settings.node.name.to_string()]);
        let site = http::Site {
            clocks,
            balancers,
            host: Arc::clone(&node.for_health) as _,
            names: names.collect(),
            serves_status: network.http_status,
        };
        let served = http::run(listener, status, site);
        tasks.spawn(async move { ("http", served.await) });
    }
    if let Some(address) = network.probes {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("network.probes: {address} can't be bound"))?;
        let status = node.watch_status();
        let (clocks, balancers) = (
            node.clocks,
            Arc::clone(&node.for_failover.failover.balancers),
        );
        let served = probes::run(listener, status, clocks, balancers);
        tasks.spawn(async move { ("probes", served.await) });
    }
    let reconciler = Reconciler::new(Arc::clone(node), systemd.clone());
    endless(&mut tasks, "loop", reconciler.run());
    spawn_workers(&mut tasks, node);
    spawn_speakers(&mut tasks, node);
    Ok(tasks)
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A task that has only this share of the state.
fn with<S, F>(share: &Arc<S>, run: impl FnOnce(Arc<S>) -> F) -> Task
where
    F: Future<Output = ()> + Send + 'static,
{
    Box::pin(run(Arc::clone(share)))
}

fn spawn_workers(tasks: &mut Tasks, node: &DaemonContext) {
    let watch_address = |agent| async move {
        address::watch_address(agent).await;
        std::future::pending().await
    };
    for (name, task) in [
        ("clock", with(&node.for_clock, clock::watch_source)),
        ("jumps", with(&node.for_clock, clock::watch_jumps)),
        ("conflicts", with(&node.for_conflicts, conflicts::run)),
        ("stuck", with(&node.for_conflicts, conflicts::settle)),
        (
            "decisions",
            with(&node.for_conflicts, conflicts::decide_all),
        ),
        ("expiry", with(&node.for_conflicts, conflicts::expiry::run)),
        ("links", with(&node.for_health, health::links::run)),
        ("stalls", with(&node.for_health, health::stalls::run)),
        (
            "transactions",
            with(&node.for_health, health::watch_transactions),
        ),
        ("roster", with(&node.agent, roster::keep_roster)),
        (
            "certificate",
            with(&node.agent, certificates::reload_certificates),
        ),
        ("proof", with(&node.for_backup, backup::proof::run)),
        ("answers", with(&node.for_failover, pings::ask_all)),
        ("durability", with(&node.for_failover, durability::run)),
        ("leases", with(&node.for_join, join::lease::expire)),
        (
            "replaced",
            with(&node.for_join, join::replacement::export_when_replaced),
        ),
        ("vouch", with(&node.for_cluster, clones::prove)),
        ("address", with(&node.agent, watch_address)),
    ] {
        if runs(node, name) {
            endless(tasks, name, task);
        }
    }
}

/// What speaks in this node's name: not before a member has vouched for it.
fn spawn_speakers(tasks: &mut Tasks, node: &DaemonContext) {
    let (hints, hinted) = mpsc::channel::<NodeId>(HINTS_MAX);
    let (agent, for_cluster) = (&node.agent, &node.for_cluster);
    let (for_rows, for_schema) = (&node.for_rows, &node.for_schema);
    for (name, task) in [
        (
            "exchange",
            with(for_cluster, |it| exchange::run(it, hinted)),
        ),
        ("gossip", with(for_cluster, |it| gossip::run(it, hints))),
        ("heartbeat", with(agent, cluster::heartbeat::beat)),
        ("clocks", with(&node.for_clock, clock::measure)),
        ("trust", with(for_cluster, certificates::keep_trust)),
        ("keys", with(for_cluster, keys::run)),
        ("rotation", with(for_cluster, rotation::run)),
        ("membership", with(for_cluster, membership::finish)),
        ("home", with(&node.for_failover, failover::lease::run)),
        (
            "admission",
            with(&node.for_failover, failover::admission::run),
        ),
        ("jobs", with(&node.for_failover, failover::jobs::run)),
        ("join", with(&node.for_join, join::run)),
        ("rows", with(for_rows, check::run)),
        ("keyless", with(for_rows, keyless::run)),
        ("incidents", with(for_rows, incidents::run)),
        ("schema lease", with(for_schema, schema::lease::run)),
        ("schema jobs", with(for_schema, schema::run_jobs)),
        ("discarded", with(for_schema, schema::failed_statement::run)),
        ("schema locks", with(for_schema, schema::locks::run)),
        ("backup", with(&node.for_backup, backup::run)),
        ("founding", with(for_cluster, founding::run)),
        ("restore", with(for_cluster, cluster::restore::run)),
    ] {
        let vouched = clones::while_vouched(Arc::clone(for_cluster), task);
        if runs(node, name) {
            endless(tasks, name, vouched);
        }
    }
}

/// A witness runs only the tasks that need no server.
fn runs(node: &DaemonContext, task: &str) -> bool {
    const OF_A_WITNESS: [&str; 14] = [
        "address",
        "answers",
        "clocks",
        "exchange",
        "founding",
        "gossip",
        "home",
        "join",
        "keys",
        "leases",
        "membership",
        "roster",
        "trust",
        "vouch",
    ];
    !node.settings.policy.is_witness || OF_A_WITNESS.contains(&task)
}

async fn stop_rings(mut stopped: watch::Receiver<bool>) {
    // A sender that is gone means the same as one that says so.
    let _ = stopped.wait_for(|stop| *stop).await;
}

fn endless(tasks: &mut Tasks, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    tasks.spawn(async move {
        task.await;
        (name, Ok(()))
    });
}
