//! The state that all tasks of one agent share. What only some need is in [`super::context`].
//!
//! Channels are private to the state of their subject. Of a channel's methods, `x()` reads, `watch_x()` subscribes, and
//! `set_x()`, `replace_x()` and `modify_x()` notify the subscribers; `update_x()` does so if its closure returns true.

use super::cluster::ClusterState;
use super::config::LiveConfig;
use super::context::CommonHandles;
use super::periodic::FailingJobs;
use super::server::ServerState;
use super::store::Store;
use anyhow::Context;
use pgaa_base::clock::Clocks;
use pgaa_base::config::Settings;
use pgaa_base::events::{Event, EventKind, Events, Severity};
use pgaa_base::trust::{Credentials, Identity};
use pgaa_core::cluster::heartbeat_series;
use pgaa_core::cluster::record::Endpoints;
use pgaa_core::ids::NodeId;
use pgaa_core::status::StatusReport;
use pgaa_network::peer::Peers;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::sync::watch::Ref;

/// How often tables are polled on an idle node: for retries, and what else depends on time.
const IDLE_POLL: Duration = Duration::from_secs(10);

/// One agent.
pub struct AgentState {
    /// The configuration with which the agent has started.
    pub settings: Settings,
    /// The one for PostgreSQL's files, which may be newer.
    pub config: LiveConfig,
    /// The time.
    pub clocks: Clocks,
    /// The event log.
    pub events: Events,
    /// This node's identity.
    pub identity: Identity,
    /// Random for this start of the agent.
    pub run: u64,
    /// The durable files.
    pub store: Store,
    /// This node's view of the cluster.
    pub cluster: ClusterState,
    /// The key and certificate.
    pub credentials: Arc<Credentials>,
    /// The channels to other members.
    pub peers: Peers,
    /// The local server.
    pub postgres: CommonHandles,
    /// The last observation of the server.
    pub server: ServerState,
    /// Periodic jobs that `status` reports.
    pub failing_jobs: FailingJobs,
    pub(super) status: watch::Sender<Arc<StatusReport>>,
    /// Has the loop published a report since the agent started?
    pub(super) has_observed: watch::Sender<bool>,
    pub(super) address: watch::Sender<Option<IpAddr>>,
}

impl AgentState {
    /// The number every further heartbeat must exceed: what the mesh has seen of this node. `None` until this agent has
    /// observed and published its slots: a receiver of the heartbeat trusts that the stream has no gap.
    #[must_use]
    pub fn heartbeat_floor(&self) -> Option<u64> {
        let series = self.server.series();
        let seen = self.cluster.with_roster(|roster| {
            let own = roster.records.get(&self.id());
            own.map(|record| record.heartbeat)
        });
        let floor = heartbeat_series::series_floor(series).max(seen.flatten().unwrap_or(0));
        (series > 0).then_some(floor)
    }

    /// Writes a heartbeat and returns its number.
    pub async fn write_heartbeat(&self) -> anyhow::Result<u64> {
        let epoch = self
            .server
            .summary()
            .epoch
            .context("the database is not prepared yet")?;
        let floor = self
            .heartbeat_floor()
            .context("this agent has not checked its slots yet; try again in a moment")?;
        Ok(self
            .postgres
            .replication
            .write_heartbeat(self.id(), epoch, floor)
            .await?)
    }

    /// Waits between two polls of tables: for `period`, for longer on an overloaded node, and on an idle node until a commit ends the idle
    /// state.
    pub async fn next_poll(&self, period: Duration) {
        let mut idle = self.server.watch_idle();
        if !*idle.borrow() {
            let pause = self.server.poll_pause.lock().saturating_sub(period);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            return self.clocks.pulse(period).await;
        }
        tokio::select! {
            _ = idle.wait_for(|idle| !*idle) => {}
            () = self.clocks.pulse(IDLE_POLL) => {}
        }
    }

    /// This node's UUID.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.identity.node()
    }

    /// Records an event with its usual severity.
    pub fn record_event(&self, kind: EventKind, text: impl Into<String>) {
        self.event_with(kind.severity(), kind, text);
    }

    /// Records an event whose severity depends on the case.
    pub fn event_with(&self, severity: Severity, kind: EventKind, text: impl Into<String>) {
        let at = self.clocks.wall();
        self.events.record(Event {
            at,
            severity,
            kind: kind.to_string(),
            text: text.into(),
        });
    }

    /// Where this node is reached, once its address is known.
    #[must_use]
    pub fn endpoints(&self) -> Option<Endpoints> {
        let address = (*self.address())?;
        let network = &self.settings.network;
        Some(Endpoints {
            grpc: SocketAddr::new(address, network.grpc_port),
            gossip: SocketAddr::new(address, network.gossip_port),
            postgres: SocketAddr::new(address, self.settings.postgres.port),
        })
    }

    /// The last report.
    pub fn status(&self) -> Ref<'_, Arc<StatusReport>> {
        self.status.borrow()
    }

    pub fn watch_status(&self) -> watch::Receiver<Arc<StatusReport>> {
        self.status.subscribe()
    }

    /// Keeps the last report readable after this agent has ended.
    pub fn status_sender(&self) -> watch::Sender<Arc<StatusReport>> {
        self.status.clone()
    }

    pub fn set_status(&self, status: Arc<StatusReport>) {
        self.status.send_replace(status);
        self.has_observed.send_replace(true);
    }

    /// Returns once the loop has observed the server, or has found it down.
    pub async fn await_first_observation(&self) {
        let _ = self.has_observed.subscribe().wait_for(|it| *it).await;
    }

    /// This node's own address, once known.
    pub fn address(&self) -> Ref<'_, Option<IpAddr>> {
        self.address.borrow()
    }

    pub fn watch_address(&self) -> watch::Receiver<Option<IpAddr>> {
        self.address.subscribe()
    }

    pub fn update_address(&self, update: impl FnOnce(&mut Option<IpAddr>) -> bool) -> bool {
        self.address.send_if_modified(update)
    }
}
