//! The state that outlives a restart of the agent for new settings: the signals, and the answers to load balancers.
//!
//! Such a restart drops the whole runtime, so that no task of the old agent can act beside the new one. These have a thread and
//! a runtime of their own.

use super::config::answer_balancers;
use super::reconcile::upgrade::MigratedDatabase;
use super::state::context::DaemonContext;
use super::state::homes::{FIRST_OBSERVATION_MAX, HAND_OVER_MAX, HomesState};
use anyhow::Context;
use parking_lot::Mutex;
use pgaa_core::failover::home_lease::Readiness;
use pgaa_core::status::StatusReport;
use pgaa_network::telemetry::{probes, readiness};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// How many questions of load balancers may wait for the agent.
const FEED_CALLS_MAX: usize = 256;

/// The process.
pub struct Process {
    runtime: Handle,
    /// Has a stop signal arrived?
    pub stop: watch::Receiver<bool>,
    /// Notified by `SIGHUP`.
    pub hangup: Arc<Notify>,
    /// The homes that no lease enforces. The answers to load balancers come from here.
    pub homes: OnceLock<Arc<HomesState>>,
    pub migrated: Arc<Mutex<Option<MigratedDatabase>>>,
    probes: Mutex<Option<Probes>>,
}

struct Probes {
    address: SocketAddr,
    listener: TcpListener,
    /// Keeps the last report of an agent that is gone.
    status: watch::Sender<Arc<StatusReport>>,
    task: AbortHandle,
}

impl Process {
    /// Starts the thread.
    pub fn start() -> anyhow::Result<Process> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let kinds = [
            SignalKind::terminate(),
            SignalKind::interrupt(),
            SignalKind::hangup(),
        ];
        let [terminate, interrupt, reload] = runtime.block_on(async { kinds.map(signal) });
        let (mut terminate, mut interrupt, mut reload) = (terminate?, interrupt?, reload?);
        let (stopping, stop) = watch::channel(false);
        let process = Process {
            runtime: runtime.handle().clone(),
            stop,
            migrated: Arc::default(),
            hangup: Arc::default(),
            homes: OnceLock::new(),
            probes: Mutex::default(),
        };
        let hangup = Arc::clone(&process.hangup);
        let forward = async move {
            loop {
                tokio::select! {
                    _ = terminate.recv() => drop(stopping.send_replace(true)),
                    _ = interrupt.recv() => drop(stopping.send_replace(true)),
                    _ = reload.recv() => hangup.notify_one(),
                }
            }
        };
        std::thread::Builder::new()
            .name("probes".to_owned())
            .spawn(move || runtime.block_on(forward))?;
        Ok(process)
    }

    /// The socket for `network.probes`: the one that is open, if the address has stayed.
    pub fn bind_probes(&self, wanted: Option<SocketAddr>) -> anyhow::Result<Option<TcpListener>> {
        let mut probes = self.probes.lock();
        if let Some(open) = probes.as_ref().filter(|it| Some(it.address) == wanted) {
            return Ok(Some(open.listener.try_clone()?));
        }
        if let Some(old) = probes.take() {
            old.task.abort();
            while !old.task.is_finished() {
                std::thread::yield_now();
            }
        }
        let bind = |address| {
            TcpListener::bind(address)
                .with_context(|| format!("network.probes: {address} can't be bound"))
        };
        wanted.map(bind).transpose()
    }

    /// Lets this agent answer load balancers, as soon as it knows what the last one knew.
    pub async fn serve_probes(
        &self,
        node: &DaemonContext,
        address: SocketAddr,
        listener: TcpListener,
    ) -> anyhow::Result<()> {
        let mut status = node.watch_status();
        let old = self.probes.lock().as_ref().map(|it| it.status.clone());
        if let Some(old) = old {
            let before = Arc::clone(&old.borrow());
            tokio::select! {
                biased;
                _ = timeout(FIRST_OBSERVATION_MAX, node.await_first_observation()) => {}
                () = renew_report(node, &old) => {}
            }
            let _ = timeout(
                HAND_OVER_MAX,
                status.wait_for(|report| probes::gives_same_answers(report, &before)),
            )
            .await;
        }
        listener.set_nonblocking(true)?;
        let (served, clocks) = (listener.try_clone()?, node.clocks);
        let balancers = Arc::clone(&node.for_failover.failover.balancers);
        let (feed, calls) = mpsc::channel(FEED_CALLS_MAX);
        let task = self.runtime.spawn(async move {
            probes::run(
                tokio::net::TcpListener::from_std(served)?,
                status,
                clocks,
                balancers,
                feed,
            )
            .await
        });
        let new = Probes {
            address,
            listener,
            status: node.status_sender(),
            task: task.abort_handle(),
        };
        if let Some(old) = self.probes.lock().replace(new) {
            old.task.abort();
        }
        // The channel of the calls closes when the task ends.
        answer_balancers(&node.for_config, calls).await;
        task.await?
    }
}

/// Keeps the report from before the agent's restart valid while the server commits. Returns when a lease has moved to another node.
async fn renew_report(node: &DaemonContext, old: &watch::Sender<Arc<StatusReport>>) {
    let (report, context) = (Arc::clone(&old.borrow()), &node.for_failover);
    let holders = || context.home_lease.compare_with(&report.home);
    if readiness::unready_reason(&report, Duration::ZERO, None).is_none()
        && holders().iter().any(|[then, _]| *then == Some(node.id()))
    {
        context.home_lease.set_readiness(Readiness::Able);
    }
    while holders()
        .iter()
        .all(|[then, now]| now.is_none() || now == then)
    {
        if context
            .failover
            .health
            .lock()
            .is_committing(node.id(), node.clocks.mono())
        {
            old.send_modify(|_| ());
        }
        node.clocks.pulse(Duration::from_secs(1)).await;
    }
}
