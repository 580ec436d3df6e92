//! What all tasks of one agent share.
//!
//! Channels are private to the state of their subject. Of a channel's methods, `x()` reads, `watch_x()` subscribes, and
//! `set_x()`, `replace_x()` and `modify_x()` notify the subscribers; `update_x()` does so if its closure returns true.

use super::backups::Backups;
use super::cluster::ClusterState;
use super::conflicts::ConflictState;
use super::failover::FailoverState;
use super::formation::Formation;
use super::join::JoinState;
use super::join_lease::JoinLease;
use super::member_votes::MemberVotes;
use super::rows::RowState;
use super::schema::SchemaState;
use super::schema_votes::SchemaVotes;
use super::server::ServerState;
use super::skew::ClockState;
use super::startup;
use super::store::Store;
use super::trust::TrustState;
use super::trust::known_keys;
use crate::backup::PgBackRest;
use crate::clock::Clocks;
use crate::config::Settings;
use crate::durable;
use crate::events::{Event, EventKind, Events, Severity};
use crate::peer::{PairingClient, Peers};
use crate::postgres::{Flush, Postgres};
use crate::trust::keyring::Keyring;
use crate::trust::{Authority, Credentials, Identity, Tokens};
use anyhow::Context;
use pgaa_core::beats;
use pgaa_core::founding::{Founding, Hello};
use pgaa_core::ids::NodeId;
use pgaa_core::observed::PostgresFacts;
use pgaa_core::record::Endpoints;
use pgaa_core::status::StatusReport;
use rand::RngExt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::sync::watch::Ref;

/// One agent.
pub struct AgentState {
    /// The configuration.
    pub settings: Settings,
    /// The time.
    pub clocks: Clocks,
    /// What happened.
    pub events: Events,
    /// Who this node is.
    pub identity: Identity,
    /// Random for this start of the agent.
    pub run: u64,
    /// Its durable files.
    pub store: Store,
    /// What it knows of the cluster.
    pub cluster: ClusterState,
    /// Its key and certificate.
    pub credentials: Arc<Credentials>,
    /// The channels to other members.
    pub peers: Peers,
    /// The local server.
    pub postgres: Arc<Postgres>,
    /// This member's vote on who belongs to the cluster.
    pub member_votes: MemberVotes,
    /// The backups.
    pub backups: Backups,
    pub trust: TrustState,
    pub formation: Formation,
    pub server: ServerState,
    pub skew: ClockState,
    pub conflicts: ConflictState,
    pub join: JoinState,
    pub schema: SchemaState,
    pub rows: RowState,
    pub failover: FailoverState,
    status: watch::Sender<Arc<StatusReport>>,
    address: watch::Sender<Option<IpAddr>>,
}

impl AgentState {
    /// Opens everything durable. Returns the state that the tasks start from.
    pub fn open(settings: Settings, clocks: Clocks) -> anyhow::Result<AgentState> {
        let directory = settings.paths.state_dir.clone();
        durable::make_directory(&directory, 0o700)?;
        startup::ensure_no_pending_restore(&directory)?;
        let identity = Identity::open(&directory)?;
        let store = Store::new(&directory);
        let credentials = Arc::new(Credentials::open(&directory, identity.node(), clocks)?);
        let tokens = Tokens::open(&directory)?;
        let cluster = ClusterState::load(identity.node(), store.clone())?;
        let known = cluster.with_roster(known_keys);
        let member = known.is_some();
        credentials.know(known.unwrap_or_default());
        let (token, token_file) = startup::join_token(&settings, &tokens, member, clocks)?.unzip();
        let hello = startup::first_hello(&settings, &identity);
        let founding = Founding::restore(hello, &settings.policy, store.founding()?);
        let cluster_name = settings.policy.cluster_name.clone();
        let pairing = PairingClient::new(Arc::clone(&credentials), cluster_name, token);
        let report = startup::first_report(&settings, &identity, &cluster.life(), clocks.now());
        let events = Events::open(&directory);
        let (authority, keyring) = (Authority::load(&directory)?, Keyring::load(&directory)?);
        Ok(AgentState {
            run: rand::rng().random(),
            peers: Peers::new(Arc::clone(&credentials)),
            postgres: Arc::new(Postgres::new(&settings)),
            trust: TrustState::new(tokens, token_file, authority, keyring),
            formation: Formation::new(pairing, founding),
            server: ServerState::default(),
            skew: ClockState::new(store.distrust().unwrap_or_default()),
            conflicts: ConflictState::default(),
            join: JoinState::new(JoinLease::open(&directory)?),
            schema: SchemaState::new(SchemaVotes::open(&directory, clocks.mono())?),
            member_votes: MemberVotes::open(&directory)?,
            rows: RowState::default(),
            failover: FailoverState::default(),
            backups: Backups::new(PgBackRest::new(&settings)),
            status: watch::Sender::new(Arc::new(report)),
            address: watch::Sender::new(settings.network.advertise),
            settings,
            clocks,
            events,
            identity,
            store,
            cluster,
            credentials,
        })
    }

    /// The number every further heartbeat must exceed: what the mesh has seen of this node. `None`
    /// before this agent has looked at its slots and said so: whoever hears its heartbeat trusts
    /// that what comes with it has no gap.
    #[must_use]
    pub fn beat_floor(&self) -> Option<u64> {
        let series = self.server.series();
        let seen = self.cluster.with_roster(|roster| {
            let own = roster.records.get(&self.id());
            own.map(|record| record.heartbeat)
        });
        let floor = beats::floor(series).max(seen.flatten().unwrap_or(0));
        (series > 0).then_some(floor)
    }

    /// Writes a heartbeat and returns its number.
    pub async fn beat(&self, flush: Flush) -> anyhow::Result<u64> {
        let epoch = self
            .server
            .summary()
            .epoch
            .context("the database is not prepared yet")?;
        let floor = self
            .beat_floor()
            .context("this agent has not checked its slots yet; try again in a moment")?;
        Ok(self.postgres.beat(self.id(), epoch, floor, flush).await?)
    }

    /// This node's UUID.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.identity.node()
    }

    /// Records an event with its usual severity.
    pub fn event(&self, kind: EventKind, text: impl Into<String>) {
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

    /// What this node says of itself to nodes it shares no cluster with yet. `None` until its
    /// database and its address are known.
    #[must_use]
    pub fn hello(&self) -> Option<Hello> {
        let local = *self.server.summary();
        let cluster = self.cluster.with_roster(|roster| roster.decree.cluster);
        Some(Hello {
            node: self.id(),
            name: self.settings.node.name.clone(),
            cluster_name: self.settings.policy.cluster_name.clone(),
            endpoints: self.endpoints()?,
            generation: self.identity.generation(),
            epoch: local.epoch?,
            system_identifier: local.system_identifier,
            expect: self.settings.policy.expect,
            data: local.data,
            cluster,
            enrols: cluster.is_some() && self.trust.holds_authority(),
            promised: None,
            known: self.known_addresses(),
        })
    }

    /// Keeps an observation of the local server.
    pub fn remember(&self, facts: &PostgresFacts) {
        if self.server.remember(facts) {
            self.formation.wake();
        }
    }

    /// The last report.
    pub fn status(&self) -> Ref<'_, Arc<StatusReport>> {
        self.status.borrow()
    }

    pub fn watch_status(&self) -> watch::Receiver<Arc<StatusReport>> {
        self.status.subscribe()
    }

    pub fn set_status(&self, status: Arc<StatusReport>) {
        self.status.send_replace(status);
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

    fn known_addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let members = self.cluster.with_roster(|roster| {
            let records = roster.records.values();
            records
                .map(|record| (record.node, record.endpoints.grpc))
                .collect()
        });
        members.unwrap_or_default()
    }
}
