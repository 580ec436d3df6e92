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
mod join;
#[cfg(test)]
mod layers;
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
use cluster::{certificates, clones, exchange, founding, gossip, keys, membership, rotation};
use failover::{durability, pings};
use log::{info, warn};
use pgaa_core::ids::NodeId;
use reconcile::main_loop::Reconciler;
use reconcile::upgrade;
use rows::{check, incidents, keyless};
use state::agent::AgentState;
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
    let node = Arc::new(AgentState::open(settings, clocks)?);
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
    node: &Arc<AgentState>,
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
        let (clocks, balancers) = (node.clocks, Arc::clone(&node.failover.balancers));
        let served = http::run(listener, status, clocks, balancers, network.http_status);
        tasks.spawn(async move { ("http", served.await) });
    }
    if let Some(address) = network.probes {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("network.probes: {address} can't be bound"))?;
        let status = node.watch_status();
        let (clocks, balancers) = (node.clocks, Arc::clone(&node.failover.balancers));
        let served = probes::run(listener, status, clocks, balancers);
        tasks.spawn(async move { ("probes", served.await) });
    }
    let reconciler = Reconciler::new(Arc::clone(node), systemd.clone());
    endless(&mut tasks, "loop", reconciler.run());
    endless(&mut tasks, "clock", clock::watch_source(Arc::clone(node)));
    endless(&mut tasks, "conflicts", conflicts::run(Arc::clone(node)));
    endless(&mut tasks, "stuck", conflicts::settle(Arc::clone(node)));
    endless(
        &mut tasks,
        "decisions",
        conflicts::decide_all(Arc::clone(node)),
    );
    endless(&mut tasks, "jolts", clock::watch_jumps(Arc::clone(node)));
    endless(
        &mut tasks,
        "roster",
        cluster::roster::keep_roster(Arc::clone(node)),
    );
    endless(
        &mut tasks,
        "certificate",
        certificates::reload_certificates(Arc::clone(node)),
    );
    endless(&mut tasks, "proof", backup::proof::run(Arc::clone(node)));
    endless(&mut tasks, "answers", pings::ask_all(Arc::clone(node)));
    endless(&mut tasks, "leases", join::lease::expire(Arc::clone(node)));
    endless(&mut tasks, "vouch", clones::prove(Arc::clone(node)));
    endless(&mut tasks, "durability", durability::run(Arc::clone(node)));
    spawn_speakers(&mut tasks, node);
    let addresses = Arc::clone(node);
    endless(&mut tasks, "address", async move {
        cluster::address::watch_address(addresses).await;
        std::future::pending().await
    });
    Ok(tasks)
}

/// What speaks in this node's name: not before a member has vouched for it.
fn spawn_speakers(tasks: &mut Tasks, node: &Arc<AgentState>) {
    let (hints, hinted) = mpsc::channel::<NodeId>(HINTS_MAX);
    let mut speaker = |name, task: Pin<Box<dyn Future<Output = ()> + Send>>| {
        endless(tasks, name, clones::while_vouched(Arc::clone(node), task));
    };
    let shared = || Arc::clone(node);
    speaker("exchange", Box::pin(exchange::run(shared(), hinted)));
    speaker("gossip", Box::pin(gossip::run(shared(), hints)));
    speaker("heartbeat", Box::pin(cluster::heartbeat::beat(shared())));
    speaker("clocks", Box::pin(clock::measure(shared())));
    speaker("trust", Box::pin(certificates::keep_trust(shared())));
    speaker("keys", Box::pin(keys::run(shared())));
    speaker("rotation", Box::pin(rotation::run(shared())));
    speaker("membership", Box::pin(membership::finish(shared())));
    speaker("join", Box::pin(join::run(shared())));
    speaker("rows", Box::pin(check::run(shared())));
    speaker("keyless", Box::pin(keyless::run(shared())));
    speaker("relay", Box::pin(check::retain_changes(shared())));
    speaker("incidents", Box::pin(incidents::run(shared())));
    speaker("schema lease", Box::pin(schema::lease::run(shared())));
    speaker("schema order", Box::pin(schema::order::run(shared())));
    speaker("servers", Box::pin(schema::servers::run(shared())));
    speaker("triggers", Box::pin(schema::triggers::run(shared())));
    speaker("indexes", Box::pin(schema::indexes::run(shared())));
    speaker("views", Box::pin(schema::views::run(shared())));
    speaker(
        "discarded",
        Box::pin(schema::failed_statement::run(shared())),
    );
    speaker("schema locks", Box::pin(schema::locks::run(shared())));
    speaker("sequences", Box::pin(schema::ranges::run(shared())));
    speaker("owners", Box::pin(schema::owners::run(shared())));
    speaker("generated", Box::pin(schema::generated::run(shared())));
    speaker("backup", Box::pin(backup::run(shared())));
    speaker("founding", Box::pin(founding::run(shared())));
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
