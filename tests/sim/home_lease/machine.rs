//! Machines with an agent that runs the shipped protocol, and a server that has the module's lease.

use super::executor::{Executor, Owner};
use super::lease::{self, Lease};
use pgaa_core::failover::home_lease::{
    self, Commits, Electorate, Floor, HomeLeaseHost, HomeLeaseView, HomeRequest, LeasePace, Phase,
    Positions, Readiness, Renewal, Reply, ServerLease, SiteId, StoredVote, TermStart, Vote, Voter,
};
use pgaa_core::failover::sickness::{ServerHealth, Sickness};
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::time::{Mono, Wall};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use uuid::Uuid;

const TIMEOUT_MS: u64 = 2_000;

const HOMES_MAX: usize = 4;

#[derive(Default)]
pub struct Server {
    pub leases: [Lease; HOMES_MAX],
    /// The term and time of each connection's last answer.
    answered: BTreeMap<u64, (u64, u64)>,
}

/// As `StoredWrites` in `agent/postgres/src/instance/writes.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Writes {
    #[default]
    Home,
    /// The setting is "any", but the server still refuses writes.
    Releasing,
    Any,
}

pub struct Machine {
    pub writes: Cell<Writes>,
    pub changed_in: Cell<Option<u64>>,
    /// A part for each home.
    pub agent: RefCell<Option<Vec<Rc<Process>>>>,
    pub server: RefCell<Option<Server>>,
    /// How far it has the changes of each machine, and its own.
    pub applied: RefCell<Vec<u64>>,
    /// What it has of them after a power cut: in its tables, and in its spools.
    pub flushed: RefCell<Vec<u64>>,
    pub spooled: RefCell<Vec<u64>>,
    /// Its workers run a long statement until then.
    pub busy_until: Cell<u64>,
    /// Since when its server answers, but can neither flush nor send.
    pub hung_since: Cell<Option<u64>>,
    /// Its server admits no new sessions, and a fence needs one.
    pub is_closed: Cell<bool>,
    pub stored: [RefCell<(StoredVote, Option<Floor>)>; HOMES_MAX],
    pub site: u64,
    /// It knows so many machines as members. The others join later.
    pub known: Cell<usize>,
    /// Its own idea of `writes.site_failover`.
    pub is_manual: Cell<bool>,
    /// It never has a server.
    pub is_witness: bool,
    /// Do commits return without a copy? The setting outlives agent and server.
    pub commits_alone: Cell<bool>,
    /// Of its monotonic clock, per mille.
    pub rate: u64,
}

impl Machine {
    pub fn vote(&self, home: usize) -> Vote {
        self.stored[home].borrow().0.vote
    }
}

pub struct Process {
    voter: RefCell<Voter>,
    vote: watch::Sender<Vote>,
    woken: Notify,
    /// Has its server closed the term of the former setting?
    is_prepared: Cell<bool>,
}

pub struct World {
    pub executor: Executor,
    pub machines: Vec<Machine>,
    /// The site that each home prefers.
    pub homes: Vec<Option<SiteId>>,
    /// From whom to whom nothing arrives.
    pub cuts: RefCell<BTreeSet<(usize, usize)>>,
    /// The share of messages that take seconds.
    pub stalls: Cell<f64>,
    pub rng: RefCell<SmallRng>,
}

pub fn id(number: usize) -> NodeId {
    NodeId(Uuid::from_u128(number as u128 + 1))
}

fn number(node: NodeId) -> usize {
    usize::try_from(node.0.as_u128()).unwrap() - 1
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn phase(of: lease::Phase) -> Phase {
    [Phase::Closed, Phase::Prepared, Phase::Open, Phase::Draining][of as usize]
}

impl World {
    pub fn clock(&self, machine: usize) -> u64 {
        self.executor.now_ms() * self.machines[machine].rate / 1000 + 1_000_000 * machine as u64
    }

    pub fn is_linked(&self, from: usize, to: usize) -> bool {
        !self.cuts.borrow().contains(&(from, to))
    }

    async fn travel(&self, from: usize, to: usize) -> Option<()> {
        let stalls = self.rng.borrow_mut().random_bool(self.stalls.get());
        let delay = self
            .rng
            .borrow_mut()
            .random_range(1..if stalls { 6_000 } else { 8 });
        self.executor.sleep(delay).await;
        self.is_linked(from, to).then_some(())
    }

    /// A request takes effect when it arrives, even if its caller has timed out or died.
    async fn call<T: 'static>(
        self: &Rc<Self>,
        (from, to): (usize, usize),
        owner: Owner,
        work: impl Future<Output = Option<T>> + 'static,
    ) -> Option<T> {
        let ((sender, receiver), world) = (oneshot::channel(), Rc::clone(self));
        self.executor.spawn(owner, async move {
            if world.travel(from, to).await.is_some()
                && let Some(result) = work.await
                && world.travel(to, from).await.is_some()
            {
                let _ = sender.send(result);
            }
        });
        tokio::select! {
            biased;
            Ok(result) = receiver => Some(result),
            () = self.executor.sleep(TIMEOUT_MS) => None,
        }
    }

    async fn query<T: 'static>(
        self: &Rc<Self>,
        (from, to): (usize, usize),
        work: impl FnOnce(&mut Server, &mut Vec<u64>, u64) -> T + 'static,
    ) -> Option<T> {
        if from == to && self.machines[to].server.borrow().is_none() {
            self.executor.sleep(1).await;
            return None;
        }
        let world = Rc::clone(self);
        let query = async move {
            let machine = &world.machines[to];
            let (mut server, mut applied) =
                (machine.server.borrow_mut(), machine.applied.borrow_mut());
            Some(work(server.as_mut()?, &mut applied, world.clock(to)))
        };
        self.call((from, to), None, query).await
    }

    pub fn host(self: &Rc<Self>, machine: usize, home: usize) -> Option<Agent> {
        Some(Agent {
            process: Rc::clone(&self.machines[machine].agent.borrow().as_ref()?[home]),
            world: Rc::clone(self),
            machine,
            home,
            connection: Cell::new(self.executor.next_serial()),
        })
    }

    fn hosts(self: &Rc<Self>, machine: usize) -> Vec<Agent> {
        let homes = 0..self.homes.len();
        homes.filter_map(|it| self.host(machine, it)).collect()
    }

    /// Can an application of this home commit there now?
    pub fn can_commit(&self, machine: usize, home: usize) -> bool {
        let server = self.machines[machine].server.borrow();
        let lease = server.as_ref().map(|it| &it.leases[home]);
        lease.is_some_and(|it| it.covers(it.term(), self.clock(machine)))
    }

    pub fn start_agent(self: &Rc<Self>, machine: usize) {
        let stored = &self.machines[machine];
        let start = |home: usize| {
            let (vote, floor) = stored.stored[home].borrow().clone();
            let voter = Voter::restore(vote, floor, id(machine), Mono(self.clock(machine)))
                .with_change(stored.changed_in.get());
            let is_prepared = stored.writes.get() == Writes::Any || !voter.has_former_vote();
            Rc::new(Process {
                vote: watch::Sender::new(voter.vote()),
                voter: RefCell::new(voter),
                woken: Notify::new(),
                is_prepared: Cell::new(is_prepared),
            })
        };
        *stored.agent.borrow_mut() = Some((0..self.homes.len()).map(start).collect());
        for host in self.hosts(machine) {
            self.executor
                .spawn(Some(machine), async move { host.apply_settings().await });
        }
    }

    fn start_lease(self: &Rc<Self>, machine: usize, home: usize) {
        let (host, world) = (self.host(machine, home).unwrap(), Rc::clone(self));
        let mut votes = host.process.vote.subscribe();
        self.executor.spawn(Some(machine), async move {
            home_lease::maintain_lease(&host).await
        });
        if let Some(host) = self
            .host(machine, home)
            .filter(|it| home == 0 && it.keeps_floor())
        {
            self.executor
                .spawn(Some(machine), async move { host.keep_floors().await });
        }
        self.executor.spawn(Some(machine), async move {
            loop {
                let (vote, host) = (
                    *votes.borrow_and_update(),
                    world.host(machine, home).unwrap(),
                );
                tokio::select! {
                    biased;
                    _ = votes.changed() => {}
                    () = home_lease::renew_grant(&host, vote) => {}
                }
            }
        });
    }

    /// Restarts the agent with the other mode.
    pub fn change_mode(self: &Rc<Self>, machine: usize) {
        self.stop_agent(machine, false);
        let stored = &self.machines[machine];
        stored.changed_in.set(Some(stored.vote(0).term));
        stored.writes.set(match stored.writes.get() {
            Writes::Home if stored.is_witness => Writes::Any,
            Writes::Home => Writes::Releasing,
            Writes::Releasing | Writes::Any => Writes::Home,
        });
        self.start_agent(machine);
    }

    /// With `gracefully` the agent makes its last grant, and is back after two leases.
    pub fn stop_agent(self: &Rc<Self>, machine: usize, gracefully: bool) {
        let hosts = self.hosts(machine);
        self.executor.kill(|owner| owner == Some(machine));
        self.executor.frozen.borrow_mut().remove(&machine);
        self.machines[machine].agent.take();
        if gracefully && !hosts.is_empty() {
            self.executor.spawn(Some(machine), async move {
                futures_util::future::join_all(hosts.iter().map(home_lease::extend_for_restart))
                    .await;
                hosts[0].sleep(LeasePace::LAN.length * 2).await;
                hosts[0].world.start_agent(machine);
            });
        }
    }
}

pub struct Agent {
    world: Rc<World>,
    machine: usize,
    home: usize,
    process: Rc<Process>,
    connection: Cell<u64>,
}

impl Agent {
    /// As `daemon/failover/lease/change.rs`.
    async fn apply_settings(&self) {
        let (world, period) = (&self.world, self.pace().period);
        while !self.process.is_prepared.get() && home_lease::close_own_term(self).await.is_none() {
            self.sleep(period).await;
        }
        self.process.is_prepared.set(true);
        let writes = &world.machines[self.machine].writes;
        while writes.get() == Writes::Releasing {
            match home_lease::catch_up_for_release(&world.host(self.machine, self.home).unwrap())
                .await
            {
                Ok(_) => writes.set(Writes::Any),
                Err(_) => self.sleep(period).await,
            }
        }
        if writes.get() == Writes::Home {
            world.start_lease(self.machine, self.home);
        }
    }

    /// As `daemon/failover/durability.rs`, which also takes a slow subscriber for a lost one.
    async fn keep_floors(&self) {
        let (world, me) = (&self.world, self.machine);
        let (hosts, has_free_roles) = (world.hosts(me), self.preferred_site().is_some());
        loop {
            let confirms = |other: usize| {
                other != me
                    && world.machines[other].server.borrow().is_some()
                    && world.is_linked(me, other)
                    && world.is_linked(other, me)
            };
            let lacks_copies = !(0..world.machines.len()).any(confirms)
                || world.rng.borrow_mut().random_bool(world.stalls.get() * 4.0);
            home_lease::keep_floors(&hosts, &mut Settings(self), lacks_copies, has_free_roles)
                .await;
            world.executor.sleep(200).await;
        }
    }

    async fn local(&self, change: impl FnOnce(&mut Lease, u64) + 'static) -> Option<ServerLease> {
        if self.is_witness(self.me()) {
            return Some(ServerLease {
                term: 0,
                phase: Phase::Closed,
                has_majority: false,
            });
        }
        let home = self.home;
        let query = move |server: &mut Server, _: &mut Vec<u64>, now| {
            let lease = &mut server.leases[home];
            change(lease, now);
            ServerLease {
                term: lease.term(),
                phase: phase(lease.phase(now)),
                has_majority: lease.has_majority(now),
            }
        };
        self.world.query((self.machine, self.machine), query).await
    }
}

struct Settings<'a>(&'a Agent);

impl Settings<'_> {
    async fn set(&self, alone: bool) -> Option<()> {
        let Agent { world, machine, .. } = self.0;
        world.executor.sleep(20).await;
        world.machines[*machine].commits_alone.set(alone);
        self.0.lease().await.map(drop)
    }
}

impl Commits for Settings<'_> {
    async fn require_copies(&mut self) -> Option<()> {
        self.set(false).await
    }

    async fn waive_copies(&mut self) {
        self.set(true).await;
    }
}

impl HomeLeaseHost for Agent {
    fn me(&self) -> NodeId {
        id(self.machine)
    }

    /// Between sites it follows the round trips.
    fn pace(&self) -> LeasePace {
        if self.preferred_site().is_none() {
            return LeasePace::LAN;
        }
        let worst_ms = if self.world.stalls.get() > 0.0 {
            400
        } else {
            30
        };
        let round_trip = self.world.rng.borrow_mut().random_range(10..worst_ms);
        LeasePace::for_round_trip(Duration::from_millis(round_trip))
    }

    fn now(&self) -> Mono {
        Mono(self.world.clock(self.machine))
    }

    fn wall(&self) -> Wall {
        Wall(self.world.executor.now_ms().cast_signed())
    }

    fn voters(&self) -> Vec<NodeId> {
        let mut voters: Vec<NodeId> = (0..self.world.machines[self.machine].known.get())
            .map(id)
            .collect();
        voters.sort_by_key(|it| !self.is_preferred(*it));
        voters
    }

    fn is_reachable(&self, member: NodeId) -> bool {
        let other = number(member);
        self.world.is_linked(other, self.machine)
            && self.world.machines[other].agent.borrow().is_some()
    }

    fn is_witness(&self, voter: NodeId) -> bool {
        self.world.machines[number(voter)].is_witness
    }

    fn keeps_floor(&self) -> bool {
        let has_witness = self.world.machines.iter().any(|it| it.is_witness);
        !self.is_witness(self.me()) && (has_witness || self.preferred_site().is_some())
    }

    fn site_of(&self, voter: NodeId) -> Option<SiteId> {
        let machine = &self.world.machines[number(voter)];
        (!machine.is_witness).then_some(SiteId(machine.site))
    }

    fn preferred_site(&self) -> Option<SiteId> {
        self.world.homes[self.home]
    }

    fn is_manual(&self) -> bool {
        self.preferred_site().is_some() && self.world.machines[self.machine].is_manual.get()
    }

    fn is_recovering(&self, _member: NodeId) -> bool {
        false
    }

    /// While messages stall, probes also accuse healthy servers.
    fn health(&self, member: NodeId) -> ServerHealth {
        let world = &self.world;
        if member == self.me() && world.machines[self.machine].is_closed.get() {
            return Sickness::Closed.into();
        }
        let is_hung = world.machines[number(member)]
            .hung_since
            .get()
            .is_some_and(|since| world.executor.now_ms() > since + 4_000);
        let is_sick = is_hung || world.rng.borrow_mut().random_bool(world.stalls.get() * 4.0);
        if is_sick {
            Sickness::Disk.into()
        } else {
            ServerHealth::default()
        }
    }

    fn readiness(&self) -> Readiness {
        if self.is_witness(self.me()) || self.world.machines[self.machine].is_closed.get() {
            Readiness::Unable
        } else {
            Readiness::Able
        }
    }

    fn voter<T>(&self, change: impl FnOnce(&mut Voter) -> T) -> Option<T> {
        let mut voter = self.process.voter.borrow_mut();
        let result = change(&mut voter);
        let machine = &self.world.machines[self.machine];
        machine.changed_in.set(voter.changed_in());
        let (before, _) =
            machine.stored[self.home].replace((voter.stored().clone(), voter.floor()));
        if before.vote != voter.vote() {
            self.process.vote.send_replace(voter.vote());
        }
        Some(result)
    }

    fn report(&self, _change: impl FnOnce(&mut HomeLeaseView)) {}

    async fn sleep(&self, time: Duration) {
        self.world.executor.sleep(millis(time)).await;
    }

    async fn rest(&self, time: Duration) {
        tokio::select! {
            biased;
            () = self.process.woken.notified() => {}
            () = self.sleep(time) => {}
        }
    }

    fn wake(&self) {
        self.process.woken.notify_one();
    }

    async fn request(&self, member: NodeId, ask: HomeRequest) -> Reply {
        let (world, me, other) = (Rc::clone(&self.world), self.me(), number(member));
        let home = self.home;
        let answer = async move {
            let host = world.host(other, home)?;
            let has_lease = world.machines[other].writes.get() == Writes::Home;
            if has_lease == (ask == HomeRequest::Release) || !host.process.is_prepared.get() {
                return Some(Reply::OtherMode);
            }
            Some(Reply::Answered(
                home_lease::answer_request(&host, me, ask).await,
            ))
        };
        let answer = self
            .world
            .call((self.machine, other), Some(other), answer)
            .await;
        answer.unwrap_or(Reply::Silent)
    }

    /// As `agent/module/src/session/home/calls.rs`.
    async fn renew(&self, home: NodeId, term: u64, length: Duration) -> Option<Renewal> {
        let (connection, voter, key) = (self.connection.get(), self.me().0.as_u128(), self.home);
        let query = move |server: &mut Server, _: &mut Vec<u64>, now| {
            let current =
                (server.leases[key].term() == term).then(|| phase(server.leases[key].phase(now)));
            let phase = current.unwrap_or(Phase::Closed);
            let before = server
                .answered
                .remove(&connection)
                .filter(|(of, _)| *of == term && phase != Phase::Closed);
            if phase != Phase::Closed {
                server.answered.insert(connection, (term, now));
            }
            let counts = before
                .is_some_and(|(_, from)| server.leases[key].grant(voter, from, millis(length)));
            Renewal {
                phase,
                has_majority: server.leases[key].has_majority(now),
                granted: before.is_some(),
                counts,
            }
        };
        let renewal = self.world.query((self.machine, number(home)), query).await;
        if renewal.is_none() {
            self.connection.set(self.world.executor.next_serial());
        }
        renewal
    }

    async fn describe(&self, _home: Option<NodeId>) -> Option<ServerLease> {
        let others = self
            .voters()
            .into_iter()
            .filter(|voter| *voter != self.me());
        let is_local = |voter: &NodeId| self.site_of(*voter) == self.site_of(self.me());
        let local: Vec<u128> = others
            .clone()
            .filter(is_local)
            .map(|it| it.0.as_u128())
            .collect();
        let others: Vec<u128> = others.map(|voter| voter.0.as_u128()).collect();
        self.local(move |lease, _| lease.set_voters(&others, &local))
            .await
    }

    async fn lease(&self) -> Option<ServerLease> {
        self.local(|_, _| ()).await
    }

    async fn enter(
        &self,
        term: u64,
        phase: Phase,
        length: Option<Duration>,
    ) -> Option<ServerLease> {
        use lease::Phase::{Closed, Draining, Open, Prepared};
        let (phase, length) = (
            [Closed, Prepared, Open, Draining][phase as usize],
            length.map_or(u64::MAX, millis),
        );
        let term = (
            term,
            self.process.voter.borrow().stored().electorate != Electorate::Mesh,
        );
        self.local(move |lease, now| lease.enter(term, phase, now.saturating_add(length), now))
            .await
    }

    async fn await_writers(&self, _at_most: Duration) {
        self.world.executor.sleep(30).await;
    }

    fn drain_time(&self) -> Duration {
        Duration::from_secs(5)
    }

    async fn positions(&self) -> Option<Positions> {
        if self.is_witness(self.me()) {
            return Some(Positions::new());
        }
        let me = self.machine;
        let query = move |_: &mut Server, applied: &mut Vec<u64>, _| {
            let others = applied
                .iter()
                .enumerate()
                .filter(|(author, _)| *author != me);
            others
                .map(|(author, position)| (id(author), Lsn(*position)))
                .collect()
        };
        self.world.query((me, me), query).await
    }

    async fn spooled(&self) -> Option<Positions> {
        if self.is_witness(self.me()) {
            return Some(Positions::new());
        }
        let (me, world) = (self.machine, Rc::clone(&self.world));
        let query = move |_: &mut Server, _: &mut Vec<u64>, _| {
            let spooled = world.machines[me].spooled.borrow();
            let others = (0..spooled.len()).filter(|author| *author != me);
            others
                .map(|author| (id(author), Lsn(spooled[author])))
                .collect()
        };
        self.world.query((me, me), query).await
    }

    async fn fence(&self) -> Option<(Lsn, String)> {
        if self.is_witness(self.me()) {
            return Some((Lsn(0), String::new()));
        }
        let me = self.machine;
        if self.world.machines[me].is_closed.get() {
            self.world.executor.sleep(5_000).await;
            return None;
        }
        while self.world.machines[me].hung_since.get().is_some() {
            self.world.executor.sleep(100).await;
        }
        self.world
            .query((me, me), move |_, applied, _| {
                (Lsn(applied[me]), String::new())
            })
            .await
    }

    async fn begin_term(&self, _start: TermStart) -> Option<()> {
        Some(())
    }
}
