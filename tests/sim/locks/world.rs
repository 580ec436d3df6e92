//! Nodes with clients, the connections between them, and their streams.

use super::client::{Client, Outcome};
use super::oracle::{Earlier, Oracle};
use super::server::{Model, ROWS, RowLock, Version, row_name};
use crate::seeds::Tally;
use pgaa_locks::{Locks, Message, Millis, Mode, Node, PeerState, Position};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub const TICK_MS: Millis = 10;

/// The interval between two attempts to connect.
const DIAL_MS: Millis = 100;

const CLIENTS: i32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The machine stands still.
    Pause(Node),
    Crash(Node),
    /// No packet gets from the first to the second.
    Cut(Node, Node),
    /// Nothing gets to or from it.
    Isolation(Node),
    /// Their connection is reset, and can't be made.
    Reset(Node, Node),
    /// It applies nothing.
    Lag(Node),
}

/// How clients choose rows.
#[derive(Clone, Copy)]
pub struct Load {
    /// They choose among so many.
    pub rows: usize,
    /// Each transaction locks distinct rows in ascending order, so that one server would have no deadlock.
    pub is_ordered: bool,
    /// Only this node writes, if any.
    pub writer: Option<Node>,
}

struct Commit {
    at: Millis,
    rows: Vec<usize>,
    /// What its author had applied.
    seen: Vec<Position>,
}

pub struct Machine {
    pub locks: Locks<Model>,
    pub clients: Vec<Client>,
    log: Vec<Commit>,
    /// After a restart or a long pause: what the peers had committed by then.
    backlog: Option<Vec<Position>>,
    pub committed_at: Millis,
}

pub struct World {
    pub now: Millis,
    pub rng: StdRng,
    pub machines: Vec<Machine>,
    /// Each with its end.
    pub faults: Vec<(Fault, Millis)>,
    pub load: Option<Load>,
    pub oracle: Oracle,
    pub tally: Tally,
    pub trace: Option<Vec<String>>,
    delay_ms: Millis,
    /// The messages in transit from one node to another. A pair has both entries while it is connected.
    wires: BTreeMap<(Node, Node), VecDeque<(Millis, Message)>>,
}

fn new_clients() -> Vec<Client> {
    (1..=CLIENTS)
        .map(|session| Client {
            session,
            ..Client::default()
        })
        .collect()
}

fn start(model: Model, count: Node, now: Millis) -> Locks<Model> {
    let (me, peers): (Node, Vec<Node>) =
        (model.me, (0..count).filter(|it| *it != model.me).collect());
    Locks::new(model, me, &peers, now)
}

impl World {
    pub fn new(mut rng: StdRng, count: Node, traced: bool) -> World {
        let initial = |_| Version {
            at: 0,
            author: rng.random_range(0..count),
            position: 0,
        };
        let versions: Vec<Version> = (0..ROWS).map(initial).collect();
        let machine = |me| {
            let (knows_initial, applied) = (rng.random_bool(0.7), vec![0; count as usize]);
            let model = Model {
                me,
                versions: versions.clone(),
                knows_initial,
                received: applied.clone(),
                applied,
                ..Model::default()
            };
            Machine {
                locks: start(model, count, 0),
                clients: new_clients(),
                log: Vec::new(),
                backlog: None,
                committed_at: 0,
            }
        };
        World {
            now: 0,
            machines: (0..count).map(machine).collect(),
            delay_ms: TICK_MS * rng.random_range(1..6),
            rng,
            faults: Vec::new(),
            load: None,
            oracle: Oracle::default(),
            tally: Tally::new(),
            trace: traced.then(Vec::new),
            wires: BTreeMap::new(),
        }
    }

    pub fn nodes(&self) -> std::ops::Range<Node> {
        0..Node::try_from(self.machines.len()).unwrap()
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:6} {}", self.now, text()));
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.tally.entry(what).or_default() += 1;
    }

    fn locks(&mut self, node: Node) -> &mut Locks<Model> {
        &mut self.machines[node as usize].locks
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|(it, _)| *it == fault)
    }

    fn runs(&self, node: Node) -> bool {
        !self.has(Fault::Pause(node)) && !self.has(Fault::Crash(node))
    }

    fn delivers(&self, from: Node, to: Node) -> bool {
        ![
            Fault::Cut(from, to),
            Fault::Isolation(from),
            Fault::Isolation(to),
        ]
        .into_iter()
        .any(|it| self.has(it))
    }

    fn can_talk(&self, one: Node, other: Node) -> bool {
        self.runs(one) && self.runs(other) && self.delivers(one, other) && self.delivers(other, one)
    }

    pub fn begin_fault(&mut self, fault: Fault, length: Millis) {
        self.note(|| format!("{fault:?} for {length}"));
        self.faults.push((fault, self.now + length));
        if let Fault::Crash(node) = fault {
            self.nodes().for_each(|peer| self.close(node, peer));
            let (count, now) = (self.nodes().end, self.now);
            let machine = &mut self.machines[node as usize];
            (machine.locks, machine.clients) = (
                start(machine.locks.server.recovered(), count, now),
                new_clients(),
            );
        } else if let Fault::Reset(one, other) = fault {
            self.close(one, other);
        }
    }

    /// Neither end is told. Each learns of it from the next connection, or from the silence.
    fn close(&mut self, one: Node, other: Node) {
        self.wires
            .retain(|pair, _| *pair != (one, other) && *pair != (other, one));
    }

    pub fn run_for(&mut self, length: Millis) -> Result<(), String> {
        for _ in 0..length / TICK_MS {
            self.now += TICK_MS;
            self.end_faults();
            let running: Vec<Node> = self.nodes().filter(|it| self.runs(*it)).collect();
            let now = self.now;
            for node in &running {
                self.locks(*node).set_time(now);
                self.post(*node);
            }
            self.dial();
            for node in running {
                self.deliver(node);
                self.apply(node);
                self.locks(node).advance();
                self.note_absences(node);
                (0..CLIENTS as usize).try_for_each(|client| self.step(node, client))?;
                self.locks(node).advance();
                self.post(node);
            }
            self.oracle.settle(now);
        }
        Ok(())
    }

    fn end_faults(&mut self) {
        let now = self.now;
        if !self.faults.is_empty() {
            self.oracle.disturbed_at = now;
        }
        let logs: Vec<Position> = self
            .machines
            .iter()
            .map(|it| it.log.len() as Position)
            .collect();
        for (fault, _) in self.faults.extract_if(.., |(_, end)| *end <= now) {
            if let Fault::Crash(node) = fault {
                self.machines[node as usize].backlog = Some(logs.clone());
            }
        }
    }

    fn dial(&mut self) {
        for (one, other) in self
            .nodes()
            .flat_map(|one| (0..one).map(move |other| (one, other)))
        {
            let is_reset = self.has(Fault::Reset(one, other)) || self.has(Fault::Reset(other, one));
            if self.now.is_multiple_of(DIAL_MS)
                && !self.wires.contains_key(&(one, other))
                && self.can_talk(one, other)
                && !is_reset
            {
                self.wires.extend([
                    ((one, other), VecDeque::new()),
                    ((other, one), VecDeque::new()),
                ]);
                self.locks(one).connected(other);
                self.locks(other).connected(one);
            }
        }
    }

    fn post(&mut self, from: Node) {
        for (to, message) in std::mem::take(&mut self.locks(from).server.outbox) {
            if !matches!(message, Some(Message::Heartbeat(_))) {
                self.note(|| format!("{from} -> {to}: {message:?}"));
            }
            match (message, self.wires.get_mut(&(from, to))) {
                (Some(message), Some(wire)) => wire.push_back((self.now + self.delay_ms, message)),
                (Some(_), None) => {}
                (None, _) => self.close(from, to),
            }
        }
    }

    fn deliver(&mut self, to: Node) {
        for from in self.nodes() {
            let (now, delivers) = (self.now, self.delivers(from, to));
            while let Some((_, message)) = self
                .wires
                .get_mut(&(from, to))
                .and_then(|it| it.pop_front_if(|(at, _)| delivers && *at <= now))
            {
                self.locks(to).receive(from, message);
            }
        }
    }

    /// Applies commits in causal order, from their authors or through a relay. The last write wins.
    fn apply(&mut self, node: Node) {
        self.locks(node).server.stream_blockers.clear();
        for origin in self.nodes().filter(|it| *it != node) {
            while self.receive_next(node, origin) {}
            while !self.has(Fault::Lag(node)) && self.apply_next(node, origin) {}
        }
    }

    /// Spools a commit once its causes are spooled.
    fn receive_next(&mut self, node: Node, origin: Node) -> bool {
        let received = &self.machines[node as usize].locks.server.received;
        let count = received[origin as usize];
        let Some(commit) = self.machines[origin as usize]
            .log
            .get(usize::try_from(count).unwrap())
        else {
            return false;
        };
        let has_it =
            |peer: Node| self.machines[peer as usize].locks.server.applied[origin as usize] > count;
        let has_cause = |it: Node| it == node || commit.seen[it as usize] <= received[it as usize];
        let has_arrived = commit.at + self.delay_ms + TICK_MS <= self.now
            && self.nodes().any(|it| has_it(it) && self.can_talk(node, it))
            && self.nodes().all(has_cause);
        self.locks(node).server.received[origin as usize] += Position::from(has_arrived);
        has_arrived
    }

    fn apply_next(&mut self, node: Node, origin: Node) -> bool {
        let applied = &self.machines[node as usize].locks.server.applied;
        let position = applied[origin as usize] + 1;
        let Some(commit) = self.machines[origin as usize]
            .log
            .get(usize::try_from(position).unwrap() - 1)
        else {
            return false;
        };
        if self.machines[node as usize].locks.server.received[origin as usize] < position
            || commit
                .seen
                .iter()
                .zip(applied)
                .any(|(seen, here)| seen > here)
        {
            return false;
        }
        let (rows, seen, version) = (
            commit.rows.clone(),
            commit.seen.clone(),
            Version {
                at: commit.at,
                author: origin,
                position,
            },
        );
        let locks = &mut self.machines[node as usize].locks;
        let blockers: Vec<_> = locks
            .server
            .row_locks
            .iter()
            .filter(|it| rows.contains(&it.row) && it.mode > Mode::KeyShare)
            .map(|it| it.session)
            .collect();
        if !blockers.is_empty() {
            locks.server.stream_blockers.extend(blockers);
            if self.now > version.at + 500 {
                self.oracle.disturbed_at = self.now;
            }
            return false;
        }
        for row in rows {
            let local = locks.server.versions[row];
            locks.server.versions[row] = local.max(version);
            if seen[local.author as usize] < local.position {
                locks.note_conflict(row_name(row).table);
            }
        }
        locks.server.applied[origin as usize] = position;
        true
    }

    fn note_absences(&mut self, node: Node) {
        for (peer, state) in self.locks(node).peer_states().collect::<Vec<_>>() {
            let was_apart = |pair| {
                self.oracle
                    .apart_at
                    .get(&pair)
                    .is_some_and(|at| at + TICK_MS >= self.now)
            };
            if state == PeerState::Absent
                || state == PeerState::Returning
                    && (was_apart((node, peer)) || was_apart((peer, node)))
            {
                self.oracle.apart_at.insert((node, peer), self.now);
                self.oracle.disturbed_at = self.now;
            }
        }
    }

    fn begin_transaction(&mut self, node: Node, client: usize, load: Load) {
        let modes = [
            Mode::KeyShare,
            Mode::Share,
            Mode::NoKeyUpdate,
            Mode::NoKeyUpdate,
            Mode::NoKeyUpdate,
            Mode::Update,
        ];
        let (rng, now) = (&mut self.rng, self.now);
        let length = if load.is_ordered || rng.random_bool(0.1) {
            rng.random_range(1..4)
        } else {
            1
        };
        let mut plan: Vec<_> = (0..length)
            .map(|_| {
                (
                    rng.random_range(0..load.rows),
                    modes[rng.random_range(0..modes.len())],
                )
            })
            .collect();
        if load.is_ordered {
            plan.sort();
            plan.dedup_by_key(|(row, _)| *row);
        }
        let machine = &mut self.machines[node as usize];
        let client = &mut machine.clients[client];
        (client.plan, client.waits, client.began_at) =
            (Some(plan.into()), rng.random_bool(0.9), now);
        machine.locks.server.serials.insert(client.session, now);
    }

    fn step(&mut self, node: Node, index: usize) -> Result<(), String> {
        let now = self.now;
        let client = &self.machines[node as usize].clients[index];
        match (
            &client.plan,
            self.load
                .filter(|it| it.writer.is_none_or(|writer| writer == node)),
        ) {
            _ if now < client.sleeps_until => return Ok(()),
            (None, None) => return Ok(()),
            (None, Some(load)) => self.begin_transaction(node, index, load),
            (Some(_), _) => {}
        }
        let Machine { locks, clients, .. } = &mut self.machines[node as usize];
        let (session, outcome) = (clients[index].session, clients[index].step(locks, now));
        let waits = locks.server.row_waits();
        let is_deadlocked = waits
            .iter()
            .any(|(waiter, holder)| *waiter == session && waits.contains(&(*holder, session)));
        let (position, what) = match outcome {
            Outcome::Locks(row, mode) => {
                return self.take_lock(
                    node,
                    index,
                    RowLock {
                        session,
                        row,
                        mode,
                        since: now,
                    },
                );
            }
            Outcome::Waits if is_deadlocked => (0, "local deadlocks"),
            Outcome::Waits if self.rng.random_bool(0.001) => (0, "cancellations"),
            Outcome::Waits => return Ok(()),
            Outcome::Commits if self.rng.random_bool(0.1) => (0, "rollbacks"),
            Outcome::Commits => (self.commit(node, session), "commits"),
            Outcome::Busy => (0, "busy rows"),
            Outcome::Deadlock => (0, "deadlocks"),
        };
        self.note(|| format!("{node}.{session}: {what} {position}"));
        self.count(what);
        let Machine { locks, clients, .. } = &mut self.machines[node as usize];
        clients[index].end(locks, position);
        Ok(())
    }

    fn take_lock(&mut self, node: Node, index: usize, lock: RowLock) -> Result<(), String> {
        let RowLock {
            session,
            row,
            mode,
            since: now,
        } = lock;
        self.note(|| format!("{node}.{session} locks {row} {mode:?}"));
        let machine = &mut self.machines[node as usize];
        let applied = machine.locks.server.applied.clone();
        for (peer, state) in machine.locks.peer_states() {
            let lacks = machine
                .backlog
                .as_ref()
                .is_some_and(|it| applied[peer as usize] < it[peer as usize]);
            if lacks
                && state != PeerState::Absent
                && !self.oracle.apart_at.contains_key(&(node, peer))
            {
                return Err(format!(
                    "at {now}, {node} writes before it has caught up with {peer}"
                ));
            }
        }
        machine.backlog = None;
        let mut others = BTreeSet::new();
        for (other, machine) in self
            .nodes()
            .zip(&self.machines)
            .filter(|(it, _)| *it != node)
        {
            others.extend(
                machine
                    .locks
                    .server
                    .conflicting(row, mode)
                    .map(|it| (other, it.since)),
            );
        }
        let is_unseen =
            |it: &&Earlier| it.mode.conflicts_with(mode) && applied[it.node as usize] < it.position;
        others.extend(
            self.oracle.earlier[row]
                .iter()
                .rev()
                .take(50)
                .filter(is_unseen)
                .map(|it| (it.node, it.locked_at)),
        );
        for (other, since) in others {
            self.oracle.judge_overlap(row, (node, other), since, now)?;
        }
        let pause = if self.rng.random_bool(0.002) {
            3_000
        } else {
            TICK_MS * self.rng.random_range(0..3)
        };
        let machine = &mut self.machines[node as usize];
        machine.locks.server.row_locks.push(lock);
        machine.clients[index].sleeps_until = now + pause;
        Ok(())
    }

    fn commit(&mut self, node: Node, session: i32) -> Position {
        let (at, machine) = (self.now, &mut self.machines[node as usize]);
        let (server, position) = (&mut machine.locks.server, machine.log.len() as Position + 1);
        let mut rows = Vec::new();
        for RowLock {
            row, mode, since, ..
        } in server.row_locks.iter().filter(|it| it.session == session)
        {
            self.oracle.earlier[*row].push(Earlier {
                node,
                mode: *mode,
                locked_at: *since,
                position,
            });
            // A transaction that only locks its row changes no author.
            if *mode == Mode::NoKeyUpdate {
                server.versions[*row] = Version {
                    at,
                    author: node,
                    position,
                };
                rows.push(*row);
            }
        }
        machine.log.push(Commit {
            at,
            rows,
            seen: server.applied.clone(),
        });
        (server.applied[node as usize], machine.committed_at) = (position, at);
        position
    }
}
