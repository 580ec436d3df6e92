//! One agent's loop: the real planner and the real record, on the model of its server.

use super::copy::Checkpoint;
use super::world::{Event, World};
use pgaa_core::clock::ClockView;
use pgaa_core::cluster::lifecycle::{Lifecycle, Stage};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::{Catalog, Endpoints};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::ids::{KeyPrint, Name, NodeId};
use pgaa_core::join::{Forward, Lease};
use pgaa_core::observed::{Fact, Link, Observed};
use pgaa_core::plan::action::Action;
use pgaa_core::plan::check::check_plan;
use pgaa_core::plan::memory::Memory;
use pgaa_core::plan::{Inputs, Plan, make_plan};
use pgaa_core::policy::{ConflictResolution, FoundingSet, Policy};
use pgaa_core::reconcile::publish::{PublishedFacts, Publisher};
use pgaa_core::reconcile::{self, IDLE_INTERVAL, PlanOutcome, RecordUpdate};
use pgaa_core::replication::slot_identity::SlotIdentities;
use pgaa_core::time::{Mono, Now};
use rand::RngExt;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// From an event until the reconciler that it wakes has observed the server, ms.
const WAKE_LATENCY: u64 = 10;
/// The shortest round, ms, so that virtual time advances when the reconciler does not pause.
const ROUND_MIN: u64 = 1;
/// How long a round takes that takes long, ms: a look at a server that is busy.
const SLOW: (u64, u64) = (500, 3_000);
/// Between two heartbeats, ms.
const BEAT: u64 = 1_000;
/// Until the next try of one that has not looked yet, ms.
const BEAT_UNLOOKED: u64 = 50;
/// Between two looks for a lease that has run out, ms.
const EXPIRY: u64 = 2_000;
/// The least time between two probes of providers, ms.
const PROBE: u64 = 500;
/// Between two tellings of everything to somebody, ms.
const TELL: u64 = 2_500;
/// How long one that does not answer still counts as up, ms.
const MISSED: u64 = 2_500;
/// How long a record is on its way, ms.
const SPREAD: (u64, u64) = (3, 200);

/// One agent: what is durable, and what it only remembers.
#[derive(Debug, Default)]
pub struct Agent {
    pub up: bool,
    pub generation: u64,
    /// When it was started, ms.
    pub started: u64,
    pub lifecycle: Lifecycle,
    pub roster: Option<Roster>,
    pub version: u64,
    pub lease: Lease,
    /// Until when a schema lease that it has granted is in force, ms.
    pub schema_lease_until: u64,
    pub checkpoint: Option<Checkpoint>,
    pub births: SlotIdentities,
    pub memory: Memory,
    /// Since when members have not answered its requests for a lease, ms.
    pub silent_since: BTreeMap<NodeId, u64>,
    /// Until when a step runs, and the lease can't change hands.
    pub busy_until: u64,
    /// The plan has said that every edge is alive.
    pub linked: bool,
    /// Has the attempt that runs asked its source for the start positions of the direct streams?
    pub has_asked_positions: bool,
    /// The number of the attempt that runs, if one does.
    pub task: Option<u64>,
    /// Before this time no attempt begins.
    pub rests_until: u64,
    pub patience: pgaa_core::deadline::Patience,
    /// Until when a round takes long: nothing wakes the loop before.
    slow_until: u64,
    heard: BTreeMap<usize, u64>,
    links: BTreeMap<NodeId, Link>,
    probes_at: u64,
    ticks_at: u64,
    beats_at: u64,
    expires_at: u64,
    tells_at: u64,
}

impl Agent {
    /// It starts again at `now`, from what is durable.
    pub fn restarted(&self, now: u64) -> Agent {
        let mut lease = self.lease.clone();
        lease.sequence = 0;
        Agent {
            up: true,
            generation: self.generation + 1,
            started: now,
            lifecycle: self.lifecycle.clone(),
            roster: self.roster.clone(),
            version: self.version,
            lease,
            schema_lease_until: self.schema_lease_until,
            checkpoint: self.checkpoint.clone(),
            births: self.births.clone(),
            ..Agent::default()
        }
    }
}

pub fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node + 1).unwrap_or(255)], 7432))
}

pub fn name(node: usize) -> Name {
    Name::new(&format!("n{node}")).unwrap()
}

pub fn endpoints(node: usize) -> Endpoints {
    Endpoints {
        grpc: address(node),
        gossip: address(node),
        postgres: address(node),
    }
}

pub fn policy() -> Policy {
    Policy {
        replace_after: None,
        is_witness: false,
        cluster_name: Name::new("shop").unwrap(),
        database: "shop".to_owned(),
        expect: 1,
        max_nodes: 16,
        founding_set: FoundingSet::Any,
        founding_wait: Duration::from_secs(60),
        conflict_resolution: ConflictResolution::LastUpdateWins,
        excluded_schemas: Vec::new(),
        slots: Default::default(),
        clock: Default::default(),
        backup: Default::default(),
        durability: Default::default(),
    }
}

impl World {
    /// Has the loop of an agent run within a moment.
    pub fn tick_soon(&mut self, node: usize) {
        self.tick_at(node, self.now + WAKE_LATENCY);
    }

    fn tick_at(&mut self, node: usize, at: u64) {
        let agent = &mut self.nodes[node].agent;
        let at = at.max(agent.slow_until);
        let sooner = agent.ticks_at <= self.now || at < agent.ticks_at;
        if agent.up && sooner {
            agent.ticks_at = at;
            let generation = agent.generation;
            self.at(at, Event::Tick { node, generation });
        }
    }

    /// One round of an agent's loop, and of the tasks beside it.
    pub fn tick(&mut self, node: usize, generation: u64) {
        let agent = &self.nodes[node].agent;
        let stale = agent.generation != generation || agent.ticks_at != self.now;
        if !agent.up || stale {
            return;
        }
        self.nodes[node].agent.ticks_at = 0;
        self.listen(node);
        if self.nodes[node].agent.beats_at <= self.now && self.nodes[node].server.up {
            let pause = match self.beat(node, false) {
                Some(_) => BEAT,
                None => BEAT_UNLOOKED,
            };
            self.nodes[node].agent.beats_at = self.now + pause;
        }
        if self.nodes[node].agent.expires_at <= self.now {
            self.nodes[node].agent.expires_at = self.now + EXPIRY;
            self.expire(node);
        }
        if self.nodes[node].agent.tells_at <= self.now {
            self.nodes[node].agent.tells_at = self.now + TELL;
            self.tell(node);
        }
        if self.nodes[node].agent.probes_at <= self.now {
            self.nodes[node].agent.probes_at = self.now + PROBE;
            self.nodes[node].agent.links = self.links(node);
        }
        let pause = self.reconcile(node).as_millis();
        let mut pause = u64::try_from(pause).unwrap().max(ROUND_MIN);
        if self.slow(self.story.slow_rounds) {
            self.count("slow rounds");
            pause = self.rng.random_range(SLOW.0..=SLOW.1);
            self.nodes[node].agent.slow_until = self.now + pause;
        }
        self.tick_at(node, self.now + pause);
    }

    /// Who answers.
    fn listen(&mut self, node: usize) {
        for other in 0..self.nodes.len() {
            if self.answers(node, other) {
                self.nodes[node].agent.heard.insert(other, self.now);
            }
        }
    }

    pub fn reach(&self, node: usize) -> BTreeMap<NodeId, Reach> {
        let agent = &self.nodes[node].agent;
        let members = agent.roster.iter().flat_map(Roster::members);
        let others = members.filter(|id| *id != self.nodes[node].id);
        let of = |id: NodeId| {
            let heard = self.of(id).and_then(|other| agent.heard.get(&other));
            let reach = match heard {
                Some(at) if self.now - at < MISSED => Reach::Up,
                Some(_) => Reach::Down,
                None => Reach::Unknown,
            };
            (id, reach)
        };
        others.map(of).collect()
    }

    fn tell(&mut self, node: usize) {
        let other = self.rng.random_range(0..self.nodes.len());
        let roster = self.nodes[node].agent.roster.clone();
        if let (true, Some(roster)) = (other != node && self.answers(node, other), roster) {
            let roster = Arc::new(roster);
            self.within(
                SPREAD,
                Event::Told {
                    node: other,
                    roster,
                },
            );
        }
    }

    /// Merges a peer's roster. This model stores every roster and has no catalogs to fetch.
    pub fn merge(&mut self, node: usize, theirs: &Roster) {
        let (me, agent) = (self.nodes[node].id, &mut self.nodes[node].agent);
        let Some(roster) = agent.roster.as_mut().filter(|_| agent.up) else {
            return;
        };
        match roster.merge_from_peer(me, theirs, &BTreeMap::new()) {
            Ok(None) => {}
            Ok(Some(update)) => {
                *roster = update.roster;
                if update.replan {
                    self.tick_soon(node);
                }
            }
            Err(refused) => self.accuse(format!("{node} merges nothing: {refused}")),
        }
    }

    /// Observe, plan, publish, check, act. Returns how long to rest.
    fn reconcile(&mut self, node: usize) -> Duration {
        let now = Mono(self.now);
        let observed = Observed {
            postgres: self.look(node),
            peers: self.reach(node),
            exports: Vec::new(),
            links: self.nodes[node].agent.links.clone(),
            probed: Default::default(),
            wal_disk: Fact::Unknown("nobody looks".to_owned()),
            clock: ClockView::exact(self.nodes.iter().map(|n| n.id)),
            stuck: BTreeMap::new(),
            settled: Some(now),
        };
        let id = self.nodes[node].id;
        let agent = &mut self.nodes[node].agent;
        let Some(roster) = agent.roster.clone() else {
            return IDLE_INTERVAL;
        };
        let lifecycle = agent.lifecycle.clone();
        reconcile::note_observation(
            &mut agent.memory,
            id,
            lifecycle.stage,
            Some(&roster),
            &observed,
            now,
        );
        let memory = agent.memory.clone();
        let (catalogs, dsns) = (catalogs(id, &roster), self.dsns());
        let policy = policy();
        let inputs = Inputs {
            now,
            me: id,
            policy: &policy,
            lifecycle: &lifecycle,
            roster: Some(&roster),
            observed: &observed,
            memory: &memory,
            catalogs: &catalogs,
            dsns: &dsns,
        };
        let made = make_plan(&inputs);
        if let Err(flaw) = check_plan(&made, &inputs) {
            self.accuse(format!("{node}: {flaw}"));
        }
        if let Some(update) = self.record_update(node, &inputs) {
            let memory = &mut self.nodes[node].agent.memory;
            memory.note_published(update.record.heartbeat, &observed);
            self.publish(node, update);
        }
        self.no_gap_is_called_replicating(node);
        let outcome = self.act(node, &made);
        let memory = &mut self.nodes[node].agent.memory;
        reconcile::note_outcome(memory, &outcome, Some(&roster), now);
        reconcile::requeue_after(&inputs, &made, &outcome)
    }

    fn dsns(&self) -> BTreeMap<NodeId, String> {
        let all = self.nodes.iter().enumerate();
        all.map(|(node, n)| (n.id, address(node).to_string()))
            .collect()
    }

    fn record_update(&self, node: usize, inputs: &Inputs<'_>) -> Option<RecordUpdate> {
        let publisher = Publisher {
            node: inputs.me,
            name: name(node),
            key: KeyPrint([0; 32]),
            site: String::new(),
            generation: self.nodes[node].agent.generation,
            agent_version: String::new(),
            schema: 1,
        };
        let seen = PublishedFacts {
            now: Now {
                mono: Mono(self.now),
                wall: self.wall(),
            },
            endpoints: Some(endpoints(node)),
            backup: Default::default(),
            home: Default::default(),
            compares_lost: false,
            findings: Vec::new(),
            copied_percent: None,
        };
        reconcile::record_update(&publisher, inputs, seen)
    }

    fn publish(&mut self, node: usize, update: RecordUpdate) {
        let agent = &mut self.nodes[node].agent;
        let Some(roster) = &mut agent.roster else {
            return;
        };
        let mut record = update.record;
        agent.version = agent.version.max(update.version_floor) + 1;
        record.version = agent.version;
        roster.learn(&record);
        if !update.announce {
            return;
        }
        let mut offer = roster.clone();
        offer.records.retain(|id, _| *id == record.node);
        let offer = Arc::new(offer);
        for other in 0..self.nodes.len() {
            if other != node && self.answers(node, other) {
                let told = Event::Told {
                    node: other,
                    roster: Arc::clone(&offer),
                };
                self.within(SPREAD, told);
            }
        }
    }

    /// Carries out a plan, up to the first failure.
    fn act(&mut self, node: usize, plan: &Plan) -> PlanOutcome {
        let mut outcome = PlanOutcome::default();
        for action in &plan.actions {
            if let Err(why) = self.one(node, action) {
                self.note(|| format!("{node} fails to {action}: {why}"));
                outcome.failure = Some(why);
                break;
            }
            if outcome.note_done(action) {
                self.note(|| format!("{node} acts: {action}"));
            }
        }
        outcome
    }

    fn one(&mut self, node: usize, action: &Action) -> Result<(), String> {
        let number = |world: &World, id: &NodeId| world.of(*id).unwrap_or(node);
        let provider_of = |world: &World, subscription: &String| {
            let found = world.names[node]
                .iter()
                .position(|name| name == subscription);
            found.unwrap_or(node)
        };
        match action {
            Action::SetRoutes { routes, .. } if self.story.is_ordered => {
                self.count("routes changed");
                self.set_routes(node, routes);
            }
            Action::DisableSubscription { subscription, .. } if self.story.is_ordered => {
                self.enable(node, provider_of(self, subscription), false);
            }
            Action::CreateLateSlot { subscriber, .. } if self.story.is_ordered => {
                self.create_late_slot(node, number(self, subscriber));
            }
            Action::NoteLinked { member } if self.story.is_ordered => {
                self.nodes[node]
                    .agent
                    .lifecycle
                    .joined_without
                    .remove(member);
            }
            Action::AdmitMembers { members } => {
                self.nodes[node].server.admitted.clone_from(members);
            }
            Action::DropSubscription { subscription, .. } => {
                self.drop_subscription(node, provider_of(self, subscription));
            }
            Action::DropSlot { subscriber, .. } => {
                self.drop_slot(node, number(self, subscriber));
            }
            Action::CreateSlot { subscriber, .. } => {
                let subscriber = number(self, subscriber);
                self.nodes[node].server.create_slot(subscriber);
            }
            Action::CreateSubscription { provider, .. } => {
                let provider = number(self, provider);
                self.subscribe((node, provider), Forward::Nothing);
            }
            Action::EnableSubscription { provider, .. } => {
                self.enable(node, number(self, provider), true);
            }
            Action::KickSubscription { provider, .. }
            | Action::ReconnectReceiver { provider, .. } => {
                self.restart_worker(node, number(self, provider), true);
            }
            Action::EndStaleSender { subscriber, .. } => {
                self.cast_off(node, number(self, subscriber));
            }
            Action::OpenGate => self.nodes[node].server.gate_open = true,
            Action::CloseGate => self.nodes[node].server.gate_open = false,
            Action::DeclareReady => self.declare_ready(node),
            Action::StartJoin | Action::StartResync => self.start_join(node, action),
            Action::CommitJoin => self.nodes[node].agent.linked = true,
            Action::AnnounceLeaving { .. } => self.announce_leaving(node)?,
            Action::FinishLeaving => self.finish_leaving(node),
            Action::Prepare
            | Action::WriteSettings
            | Action::RestartPostgres { .. }
            | Action::GiveUpSlot { .. }
            | Action::DiscardConsumerWal { .. }
            | Action::EndTransaction { .. }
            | Action::SetRoutes { .. }
            | Action::Checkpoint
            | Action::EnsureLocalNode
            | Action::RedirectSubscription { .. }
            | Action::DisableSubscription { .. }
            | Action::CreateLateSlot { .. }
            | Action::NoteLinked { .. }
            | Action::Quarantine { .. }
            | Action::AddTable { .. }
            | Action::TakeOrdinal { .. } => self.accuse(format!("nobody asked to {action}")),
        }
        Ok(())
    }

    fn declare_ready(&mut self, node: usize) {
        self.nodes[node].agent.lifecycle.stage = Stage::Ready;
        self.count("ready");
        if !self.nodes[node].agent.lifecycle.joined_without.is_empty() {
            self.count("ready without a member");
        }
        self.edges_are_sound();
    }

    fn start_join(&mut self, node: usize, wanted: &Action) {
        let agent = &self.nodes[node].agent;
        let joins = match agent.lifecycle.stage {
            Stage::Founding | Stage::Joining(_) | Stage::Resyncing => true,
            Stage::Ready => *wanted == Action::StartResync,
            Stage::Single | Stage::Leaving | Stage::Left => false,
        };
        if joins && agent.task.is_none() && agent.rests_until <= self.now {
            let task = self.next();
            self.nodes[node].agent.task = Some(task);
            self.nodes[node].agent.has_asked_positions = false;
            self.count("attempts");
            self.at(self.now, Event::Poll { node, task });
        }
    }
}

fn catalogs(me: NodeId, roster: &Roster) -> BTreeMap<NodeId, Fact<Catalog>> {
    let catalog = Catalog {
        digest: 1,
        tables: BTreeMap::from([("public.t".to_owned(), (1, true))]).into(),
    };
    let others = roster.records.values();
    others
        .filter(|record| record.node != me && record.state == NodeState::Ready)
        .map(|record| (record.node, Fact::Known(catalog.clone())))
        .collect()
}
