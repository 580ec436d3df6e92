//! The state of the homes that no lease enforces. It belongs to the process, so a restart of the agent for new settings moves no home.

use super::agent::AgentState;
use log::warn;
use parking_lot::Mutex;
use pgaa_core::failover::home::{AGENT_START_MAX, CaughtUp, HomePace, Standing};
use pgaa_core::failover::home_lease::Positions;
use pgaa_core::ids::NodeId;
use pgaa_core::time::Mono;
use pgaa_network::peer::HomeEnvelope;
use pgaa_network::telemetry::SharedKeeper;
use pgaa_postgres::instance::server::Postmaster;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long the answers from before a restart for new settings stay valid while the agent waits for its first observation. That observation
/// reads the whole catalog.
pub const FIRST_OBSERVATION_MAX: Duration = Duration::from_secs(30);

/// How long they hold after that, while the new agent has yet to hear from its peers.
pub const HAND_OVER_MAX: Duration = Duration::from_secs(5);

/// What this node knows of another member. All times are by the keeper's clock.
#[derive(Debug, Default)]
pub struct PeerHomes {
    /// The member's newest envelope. If an envelope has no message, the previous message is kept.
    pub envelope: HomeEnvelope,
    pub caught_up: CaughtUp,
    is_deciding: bool,
    /// When this node sent the last ping that the member has answered. A ping from the member doesn't prove that it is alive, because the
    /// ping may have waited in a buffer.
    answered_at: Option<Mono>,
}

impl PeerHomes {
    fn is_starting(&self) -> bool {
        let message = self.envelope.message.as_ref();
        message.is_some_and(|it| it.standing == Standing::Starting)
    }

    fn has_answered(&self, pace: &HomePace, now: Mono) -> bool {
        let age_max = if self.is_starting() {
            AGENT_START_MAX
        } else {
            pace.answer_age_max
        };
        self.answered_at.is_some_and(|at| now.since(at) <= age_max)
    }

    /// Do this node and the member hear each other? Otherwise neither would acknowledge the other's bid.
    pub fn is_heard(&self, pace: &HomePace, now: Mono) -> bool {
        let hears_us = self.envelope.hears_receiver || self.is_starting();
        self.has_answered(pace, now) && self.is_deciding && hears_us
    }
}

pub struct HomesState {
    pub keeper: Arc<SharedKeeper>,
    /// Take this lock before the keeper's.
    pub peers: Mutex<BTreeMap<NodeId, PeerHomes>>,
    /// See [`HomeEnvelope::received`].
    pub received: Mutex<Positions>,
    /// This node's standing according to the main loop's last observation. A drain is not reflected here.
    pub observed: Mutex<Standing>,
    /// Wakes the keeper's task.
    pub woken: Notify,
    /// Wakes the pings: the others should get this node's message now.
    pub message_changed: Notify,
    /// Changes with each step of the keeper.
    pub steps: watch::Sender<()>,
    process: u64,
    envelopes: AtomicU64,
}

impl HomesState {
    /// Loads the stored homes. If the file can't be read, the node starts without it, because the other members know the homes too.
    pub fn open(agent: &AgentState) -> HomesState {
        let (stored, server) = agent.store.homes().unwrap_or_else(|error| {
            warn!("the stored homes can't be read: {error}");
            Default::default()
        });
        let has_restarted = server.is_none() || server != server_run(agent);
        HomesState {
            keeper: Arc::new(SharedKeeper::new(agent.id(), stored, has_restarted)),
            peers: Mutex::default(),
            received: Mutex::default(),
            observed: Mutex::default(),
            woken: Notify::new(),
            message_changed: Notify::new(),
            steps: watch::Sender::new(()),
            process: rand::rng().random(),
            envelopes: AtomicU64::new(0),
        }
    }

    /// The time by the keeper's clock.
    pub fn now(&self) -> Mono {
        self.keeper.clocks.mono()
    }

    pub fn envelope_for(&self, member: NodeId, pace: &HomePace) -> HomeEnvelope {
        let (peers, received) = (self.peers.lock(), self.received.lock().clone());
        self.keeper.with(|keeper, now| HomeEnvelope {
            process: self.process,
            number: self.envelopes.fetch_add(1, Ordering::Relaxed),
            hears_receiver: peers
                .get(&member)
                .is_some_and(|it| it.has_answered(pace, now)),
            message: keeper.message(now).cloned(),
            received,
        })
    }

    pub fn note_envelope(&self, member: NodeId, mut envelope: HomeEnvelope) {
        let mut peers = self.peers.lock();
        let peer = peers.entry(member).or_default();
        let known = &mut peer.envelope;
        if envelope.process == known.process && envelope.number < known.number {
            return;
        }
        let is_deciding = envelope.message.is_some();
        envelope.message = envelope.message.or_else(|| known.message.clone());
        known.number = envelope.number;
        if envelope != *known || is_deciding != peer.is_deciding {
            self.woken.notify_one();
        }
        (peer.envelope, peer.is_deciding) = (envelope, is_deciding);
    }

    /// A member has answered a ping that was sent at this time.
    pub fn note_reply(&self, member: NodeId, reply: HomeEnvelope, sent_at: Mono, pace: &HomePace) {
        self.note_envelope(member, reply);
        let mut peers = self.peers.lock();
        let peer = peers.entry(member).or_default();
        let was_silent = !peer.has_answered(pace, self.now());
        peer.answered_at = peer.answered_at.max(Some(sent_at));
        if was_silent && peer.has_answered(pace, self.now()) {
            self.woken.notify_one();
            self.message_changed.notify_one();
        }
    }

    pub fn note_caught_up(&self, member: NodeId, change: impl FnOnce(&mut CaughtUp)) {
        change(&mut self.peers.lock().entry(member).or_default().caught_up);
        self.woken.notify_one();
    }
}

/// Identifies the current run of the local server.
pub fn server_run(agent: &AgentState) -> Option<String> {
    Postmaster::of(&agent.settings.postgres).map(|it| it.identity)
}
