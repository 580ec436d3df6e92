//! The composition root: what ties the modules together, and the only place that spawns tasks.
//!
//! Everything an agent does runs in one of the tasks started here; when one of them ends, the
//! agent ends, and systemd starts it again.

mod api;
mod backup;
mod clock;
mod cluster;
mod config;
mod conflicts;
pub mod container;
mod failover;
mod health;
mod join;
mod local;
mod process;
mod reconcile;
mod rows;
mod schema;
mod state;

use anyhow::{Context, bail};
use cluster::{
    address, certificates, clones, exchange, founding, gossip, keys, membership, roster, rotation,
};
use failover::{durability, pings};
use log::{LevelFilter, info, warn};
use pgaa_base::clock::Clocks;
use pgaa_base::config::{Loaded, Sources};
use pgaa_base::events::EventKind;
use pgaa_core::ids::NodeId;
use pgaa_network::control;
use pgaa_network::peer;
use pgaa_network::telemetry::{Systemd, http};
use process::Process;
use reconcile::main_loop::Reconciler;
use reconcile::upgrade;
use rows::{check, incidents, keyless, merge_states};
use state::config::{LiveConfig, RefusedConfig};
use state::context::DaemonContext;
pub use state::misconfigured::Misconfigured;
use std::future::Future;
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// As much as a main thread has.
const STACK_BYTES: usize = 8 << 20;

/// How many nodes may wait to be asked for their records.
const HINTS_MAX: usize = 1024;

/// The delay before a restart for new settings, so that the command that has caused it gets its answer.
const ANSWER_TIME: Duration = Duration::from_millis(200);

/// Why the agent has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// It has got a stop signal.
    Stopped,
    /// Its mesh is lost. The caller must make it a new machine, and run it again.
    StartOver,
}

/// Runs the agent until a stop signal, and restarts it within this process when its settings change. If it can't start
/// with them, it returns to the earlier ones. `level` overrides `log.level`.
pub fn run(
    sources: &Sources,
    loaded: Loaded,
    level: Option<LevelFilter>,
    systemd: &Systemd,
) -> anyhow::Result<Ending> {
    let process = Arc::new(Process::start()?);
    let (mut current, mut earlier, mut refused) = (Arc::new(loaded), None, None);
    loop {
        log::set_max_level(level.unwrap_or(current.settings.log.level));
        // One thread runs all tasks, but not always the same: see `durable::disk`. A child process may die with the thread that has
        // started it, so threads are kept.
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("pgaa-agent")
            .thread_stack_size(STACK_BYTES)
            .thread_keep_alive(Duration::MAX)
            .enable_all()
            .build()?;
        let config = LiveConfig::new(sources.clone(), Arc::clone(&current), refused.take());
        let agent = match (
            runtime.block_on(start_agent(config, &process, systemd)),
            earlier.take(),
        ) {
            (Ok(agent), _) => agent,
            (Err(error), None) => return Err(error),
            (Err(error), Some(earlier)) => {
                warn!("the agent can't start with its new settings: {error:#}");
                let text = format!("{error:#}");
                refused = Some(RefusedConfig {
                    version: current.mesh.version,
                    text,
                    is_transient: false,
                });
                current = earlier;
                continue;
            }
        };
        let node = Arc::clone(&agent.node);
        match runtime.block_on(agent.run(&process, systemd))? {
            Continue(next) => (earlier, current) = (Some(node.config.loaded()), next),
            Break(ending) => return Ok(ending),
        }
    }
}

/// One run of the agent. Its end is no leave: nothing is removed, and PostgreSQL goes on.
struct Agent {
    node: Arc<DaemonContext>,
    tasks: Tasks,
    stop: watch::Sender<bool>,
}

async fn start_agent(
    config: LiveConfig,
    process: &Arc<Process>,
    systemd: &Systemd,
) -> anyhow::Result<Agent> {
    let clocks = Clocks::start();
    upgrade::refuse_other_versions(&config.loaded().settings, clocks).await?;
    let node = Arc::new(DaemonContext::open(config, clocks, &process.homes)?);
    let start = format!(
        "agent {} of node {} ({}) started, generation {}",
        env!("CARGO_PKG_VERSION"),
        node.settings.node.name,
        node.id(),
        node.identity.generation()
    );
    node.record_event(EventKind::Started, start);
    let (stop, stopped) = watch::channel(false);
    let tasks = spawn_tasks(&node, process, systemd, &stopped).await?;
    Ok(Agent { node, tasks, stop })
}

impl Agent {
    /// Returns the settings to restart with, or why the process is to end.
    async fn run(
        mut self,
        process: &Process,
        systemd: &Systemd,
    ) -> anyhow::Result<ControlFlow<Ending, Arc<Loaded>>> {
        let node = &self.node;
        let mut wanted = node.config.watch_next();
        let restart = async {
            let _ = wanted.wait_for(Option::is_some).await;
            tokio::time::sleep(ANSWER_TIME).await;
            node.config.busy.lock().await
        };
        let (ended, busy) = tokio::select! {
            () = await_stop(process.stop.clone()) => (None, None),
            () = node.for_cluster.formation.start_over.notified() => {
                self.stop.send_replace(true);
                self.tasks.shutdown().await;
                pgaa_base::durable::await_writes();
                return Ok(Break(Ending::StartOver));
            }
            busy = restart => (None, Some(busy)),
            ended = self.tasks.join_next() => (ended, None),
        };
        let next = busy
            .as_ref()
            .and_then(|_| node.config.watch_next().borrow().clone());
        if next.is_none() {
            systemd.stopping();
        }
        if next.is_none() && ended.is_none() {
            failover::drain::before_agent_stops(&node.for_failover).await;
        }
        self.stop.send_replace(true);
        self.tasks.shutdown().await;
        if next.is_some() {
            pings::announce_restart(&node.for_failover).await;
        }
        failover::lease::cover_restart(&node.for_failover).await;
        node.cluster.store_roster();
        pgaa_base::durable::await_writes();
        match ended {
            None => {
                let what = if next.is_some() {
                    "restarting with new settings"
                } else {
                    "stopping"
                };
                info!("{what}; PostgreSQL keeps running");
                Ok(next.map_or(Break(Ending::Stopped), Continue))
            }
            Some(Ok((task, Ok(())))) => bail!("the task {task:?} ended, which it never should"),
            Some(Ok((task, Err(error)))) => Err(error.context(format!("the task {task:?} failed"))),
            Some(Err(error)) => Err(error).context("a task ended early"),
        }
    }
}

type Tasks = JoinSet<(&'static str, anyhow::Result<()>)>;

/// Starts every task.
async fn spawn_tasks(
    node: &Arc<DaemonContext>,
    process: &Arc<Process>,
    systemd: &Systemd,
    stopped: &watch::Receiver<bool>,
) -> anyhow::Result<Tasks> {
    let mut tasks = Tasks::new();
    let network = &node.settings.network;
    let address = (network.listen, network.grpc_port);
    let listener = TcpListener::bind(address).await.with_context(|| {
        format!(
            "TCP port {1} of {0} can't be bound; to find the process that uses it: ss -ltnp 'sport = :{1}'",
            address.0, address.1
        )
    })?;
    let served = peer::serve_peers(
        listener,
        Arc::clone(&node.credentials),
        Arc::new(api::pairing::PairingService(Arc::clone(node))),
        Arc::new(api::mesh::MeshService(Arc::clone(node))),
        await_stop(stopped.clone()),
    );
    tasks.spawn(async move { ("peers", served.await.map_err(Into::into)) });
    let (paths, stop) = (node.settings.paths.clone(), stopped.clone());
    let acts = Arc::new(api::control::ControlService(Arc::clone(node)));
    tasks.spawn(async move { ("control", control::serve_sockets(&paths, acts, stop).await) });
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
    if let Some((address, listener)) = network.probes.zip(process.bind_probes(network.probes)?) {
        let (node, process) = (Arc::clone(node), Arc::clone(process));
        tasks.spawn(async move {
            (
                "probes",
                process.serve_probes(&node, address, listener).await,
            )
        });
    }
    let hangup = Arc::clone(&process.hangup);
    spawn_endless(
        &mut tasks,
        "config",
        config::run(Arc::clone(&node.for_config), hangup),
    );
    let reconciler = Reconciler::new(
        Arc::clone(node),
        systemd.clone(),
        Arc::clone(&process.migrated),
    );
    spawn_endless(&mut tasks, "loop", reconciler.run());
    spawn_workers(&mut tasks, node);
    spawn_member_tasks(&mut tasks, node);
    Ok(tasks)
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A task that has only this share of the state.
fn task_with<S, F>(share: &Arc<S>, run: impl FnOnce(Arc<S>) -> F) -> Task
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
        ("clock", task_with(&node.for_clock, clock::watch_source)),
        ("jumps", task_with(&node.for_clock, clock::watch_jumps)),
        ("conflicts", task_with(&node.for_conflicts, conflicts::run)),
        ("stuck", task_with(&node.for_conflicts, conflicts::settle)),
        (
            "decisions",
            task_with(&node.for_conflicts, conflicts::decide_all),
        ),
        (
            "expiry",
            task_with(&node.for_conflicts, conflicts::expiry::run),
        ),
        ("links", task_with(&node.for_health, health::links::run)),
        ("stalls", task_with(&node.for_health, health::stalls::run)),
        (
            "transactions",
            task_with(&node.for_health, health::watch_transactions),
        ),
        ("roster", task_with(&node.agent, roster::keep_roster)),
        (
            "certificate",
            task_with(&node.agent, certificates::reload_certificates),
        ),
        ("proof", task_with(&node.for_backup, backup::proof::run)),
        ("answers", task_with(&node.for_failover, pings::request_all)),
        ("durability", task_with(&node.for_failover, durability::run)),
        ("flow", task_with(&node.for_failover, failover::flow::run)),
        ("locks", task_with(&node.for_failover, failover::locks::run)),
        (
            "leases",
            task_with(&node.for_join, join::lease::expire_leases),
        ),
        (
            "replaced",
            task_with(&node.for_join, join::replacement::export_when_replaced),
        ),
        (
            "surplus",
            task_with(&node.for_cluster, |it| {
                join::replacement::remove_surplus(it, Arc::clone(&node.for_failover))
            }),
        ),
        (
            "erasure",
            task_with(&node.for_cluster, cluster::erasure::run),
        ),
        ("vouch", task_with(&node.for_cluster, clones::prove_unique)),
        ("address", task_with(&node.agent, watch_address)),
    ] {
        if runs_here(node, name) {
            spawn_endless(tasks, name, task);
        }
    }
}

/// Starts the tasks that act in this node's name, once a member has vouched for it.
fn spawn_member_tasks(tasks: &mut Tasks, node: &DaemonContext) {
    let (hints, hinted) = mpsc::channel::<NodeId>(HINTS_MAX);
    let (agent, for_cluster) = (&node.agent, &node.for_cluster);
    let (for_rows, for_schema) = (&node.for_rows, &node.for_schema);
    for (name, task) in [
        (
            "exchange",
            task_with(for_cluster, |it| exchange::run(it, hinted)),
        ),
        (
            "gossip",
            task_with(for_cluster, |it| gossip::run(it, hints)),
        ),
        (
            "heartbeat",
            task_with(agent, cluster::heartbeat::write_heartbeats),
        ),
        (
            "compaction",
            task_with(agent, cluster::heartbeat::compact_table),
        ),
        ("clocks", task_with(&node.for_clock, clock::measure_peers)),
        (
            "trust",
            task_with(for_cluster, certificates::maintain_certificates),
        ),
        ("keys", task_with(for_cluster, keys::run)),
        ("rotation", task_with(for_cluster, rotation::run)),
        (
            "membership",
            task_with(for_cluster, membership::finish_abandoned),
        ),
        ("home", task_with(&node.for_failover, failover::lease::run)),
        ("homes", task_with(&node.for_failover, failover::home::run)),
        (
            "admission",
            task_with(&node.for_failover, failover::admission::run),
        ),
        (
            "sickness",
            task_with(&node.for_failover, failover::sickness::run),
        ),
        ("jobs", task_with(&node.for_failover, failover::jobs::run)),
        ("join", task_with(&node.for_join, join::run)),
        ("rows", task_with(for_rows, check::run)),
        ("keyless", task_with(for_rows, keyless::run)),
        ("merge states", task_with(for_rows, merge_states::run)),
        ("incidents", task_with(for_rows, incidents::run)),
        ("schema lease", task_with(for_schema, schema::lease::run)),
        ("schema jobs", task_with(for_schema, schema::run_jobs)),
        (
            "discarded",
            task_with(for_schema, schema::failed_statement::run),
        ),
        ("schema locks", task_with(for_schema, schema::locks::run)),
        ("backup", task_with(&node.for_backup, backup::run)),
        ("founding", task_with(for_cluster, founding::run)),
        ("restore", task_with(for_cluster, cluster::restore::run)),
    ] {
        let vouched = clones::while_vouched(Arc::clone(for_cluster), task);
        if runs_here(node, name) {
            spawn_endless(tasks, name, vouched);
        }
    }
}

/// A witness runs only the tasks that need no server.
fn runs_here(node: &DaemonContext, task: &str) -> bool {
    const OF_A_WITNESS: [&str; 17] = [
        "address",
        "answers",
        "clocks",
        "erasure",
        "exchange",
        "founding",
        "gossip",
        "home",
        "homes",
        "join",
        "keys",
        "leases",
        "membership",
        "roster",
        "sickness",
        "trust",
        "vouch",
    ];
    !node.settings.policy.is_witness || OF_A_WITNESS.contains(&task)
}

async fn await_stop(mut stopped: watch::Receiver<bool>) {
    // A sender that is gone means the same as one that says so.
    let _ = stopped.wait_for(|stop| *stop).await;
}

fn spawn_endless(
    tasks: &mut Tasks,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    tasks.spawn(async move {
        task.await;
        (name, Ok(()))
    });
}
