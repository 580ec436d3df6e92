//! One machine: a server whose transactions change the schema, and an agent that votes and requests the
//! lease by the code that ships.
//!
//! The server is a model: who uses the lease, what was committed, and what has arrived of others.

use super::oracle::{Oracle, Valid};
use crate::world::{Program, Turn};
use pgaa_core::ids::{NodeId, Ordinal};
use pgaa_core::schema::lease::client::{
    FoundLease, LeaseAction, LeaseClient, LeaseObservation, LeaseVoters,
};
use pgaa_core::schema::lease::voter::{Granted, Voter, VoterContext};
use pgaa_core::schema::lease::{Announcement, RequestKind, SchemaRequest, SchemaResponse, Term};
use pgaa_core::time::Mono;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use uuid::Uuid;

/// How long the agent waits for transactions to end before it lets others in again.
const FENCE_MS: u64 = 2_000;

/// Between two rounds in which missing changes are asked for.
const PULL_MS: u64 = 500;

/// The longest that a commit takes after it was checked.
const COMMIT_MS: u64 = 2_500;

pub const MACHINES_MAX: usize = 5;

/// What a server has written, in the order in which others apply it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry {
    /// A change of the schema under a lease, and how many changes of each machine its author had.
    Change(Term, [usize; MACHINES_MAX]),
    /// The end mark of a lease.
    Mark(Term),
}

#[derive(Debug, Clone)]
pub enum Message {
    Ask(SchemaRequest, Mono),
    Answer((Term, Mono), SchemaResponse),
    Log(usize, Vec<Entry>),
    Pull(usize),
}

/// What survives a crash.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    pub granted: Granted,
    /// What was written on each machine, as far as it is here.
    pub logs: Vec<Vec<Entry>>,
    /// How many changes of each machine are in `logs`, and its newest end mark.
    pub changes: [usize; MACHINES_MAX],
    pub marks: BTreeMap<Ordinal, Term>,
    pub last: Term,
    /// Until when the last lease may be used, by this machine's clock.
    pub until: Mono,
    /// How this machine's clock runs: ahead by this, and faster by so many thousandths.
    pub ahead: u64,
    pub faster: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waits,
    Uses(Term),
    /// It waits until a majority has stored this.
    Announces(Announcement),
    Commits(Term),
}

/// A transaction that changes the schema.
#[derive(Debug, Clone)]
struct Transaction {
    stage: Stage,
    /// When its stage ends, in true time; a waiting one gives up.
    next: Mono,
    /// How long it takes.
    takes: u64,
    /// The members that have stored its announcement.
    known_to: BTreeSet<NodeId>,
}

pub struct Machine {
    disk: Disk,
    client: LeaseClient,
    voter: Voter,
    transactions: Vec<Transaction>,
    used: bool,
    /// The lease that ends, and until when transactions are waited for.
    fence: Option<(Term, Mono)>,
    pull: Mono,
    /// When the agent looks again, and the next time that this machine wakes.
    look: Mono,
    armed: Mono,
    /// The joiner that this member helps.
    pub joiner: Option<NodeId>,
    /// Until when the agent is down, in true time.
    pub away: Mono,
}

pub fn id(machine: usize) -> NodeId {
    NodeId(Uuid::from_u128(machine as u128 + 1))
}

pub fn address(machine: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], machine as u16 + 1))
}

fn machine_at(address: SocketAddr) -> usize {
    usize::from(address.port()) - 1
}

impl Disk {
    /// What this machine's clock shows.
    pub fn clock(&self, now: Mono) -> Mono {
        let drift = i64::try_from(now.0).unwrap() * self.faster / 1_000;
        Mono((now.0 + self.ahead).saturating_add_signed(drift))
    }

    /// When its clock shows this.
    fn true_time(&self, shown: Mono) -> Mono {
        let passed = shown.0.saturating_sub(self.ahead);
        let rate = u64::try_from(1_000 + self.faster).unwrap();
        Mono(passed * 1_000 / rate)
    }

    /// Does an entry wait for changes of other machines, as in `pgaa.await_earlier()`?
    fn awaits_earlier(&self, entry: Entry) -> bool {
        match entry {
            Entry::Change(_, known) => known
                .iter()
                .zip(&self.changes)
                .any(|(had, here)| had > here),
            Entry::Mark(_) => false,
        }
    }

    fn apply(&mut self, author: usize, entry: Entry) {
        self.logs[author].push(entry);
        match entry {
            Entry::Change(..) => self.changes[author] += 1,
            Entry::Mark(term) => self.marks.extend([(term.holder(), term)]),
        }
    }
}

impl Machine {
    fn start(disk: &Disk, now: Mono) -> (LeaseClient, Voter) {
        let clock = disk.clock(now);
        let open = disk.last.0 > 0 && disk.marks.get(&disk.last.holder()) < Some(&disk.last);
        let found = open.then_some(FoundLease {
            term: disk.last,
            until: disk.until,
        });
        let client = LeaseClient::start(disk.last, found, clock);
        let mut voter = Voter::start(disk.granted.clone(), clock);
        voter.note_last(disk.last);
        (client, voter)
    }

    /// A transaction begins that changes the schema.
    pub fn begin(&mut self, turn: &mut Turn<'_, Machine>, takes: u64) {
        self.transactions.push(Transaction {
            stage: Stage::Waits,
            next: Mono(turn.now.0 + 30_000),
            takes,
            known_to: BTreeSet::new(),
        });
        turn.shared.begun += 1;
        self.go_on(turn);
    }

    /// How many wait for the lease.
    pub fn waiting(&self) -> usize {
        let waits = |t: &&Transaction| t.stage == Stage::Waits;
        self.transactions.iter().filter(waits).count()
    }

    /// How many changes are here.
    pub fn changes(&self) -> usize {
        self.disk.changes.iter().sum()
    }

    /// The agent ends, and starts again after a while. The server goes on.
    pub fn restart_agent(&mut self, turn: &mut Turn<'_, Machine>, pause: u64) {
        self.away = Mono(turn.now.0 + pause);
        self.fence = None;
        turn.wake_at(self.away);
    }

    /// May a joiner have this member's help?
    pub fn admit_joiner(&mut self, turn: &mut Turn<'_, Machine>, joiner: NodeId) -> bool {
        let now = self.disk.clock(turn.now);
        let admitted = turn.now >= self.away && self.voter.admit_joiner(joiner, now).is_ok();
        self.joiner = admitted.then_some(joiner);
        self.go_on(turn);
        admitted
    }

    fn valid(&self, now: Mono) -> bool {
        self.disk.clock(now) < self.disk.until
    }

    fn uses(&self) -> bool {
        self.transactions.iter().any(|t| t.stage != Stage::Waits)
    }

    /// Everything that is due now: transactions, then the agent.
    fn go_on(&mut self, turn: &mut Turn<'_, Machine>) {
        self.serve(turn);
        if turn.now >= self.away {
            self.fenced(turn);
            if self.fence.is_none() {
                self.step(turn);
            }
        }
        if turn.now >= self.pull {
            self.pull = Mono(turn.now.0 + PULL_MS);
            for (other, log) in self.disk.logs.iter().enumerate().take(turn.shared.count) {
                turn.send(address(other), Message::Pull(log.len()));
            }
        }
        self.arm(turn);
    }

    fn arm(&mut self, turn: &mut Turn<'_, Machine>) {
        let transactions = self.transactions.iter().map(|t| t.next);
        let fence = self.fence.map(|(_, until)| until);
        let next = transactions
            .chain(fence)
            .chain([self.pull, self.look])
            .min();
        let next = next.unwrap_or(self.pull).max(Mono(turn.now.0 + 1));
        if self.armed <= turn.now || next < self.armed {
            self.armed = next;
            turn.wake_at(next);
        }
    }

    fn serve(&mut self, turn: &mut Turn<'_, Machine>) {
        let (mut left, mut announced) = (Vec::new(), None);
        let mut users = self
            .transactions
            .iter()
            .filter(|t| t.stage != Stage::Waits)
            .count();
        for mut transaction in std::mem::take(&mut self.transactions) {
            let due = transaction.next <= turn.now;
            match transaction.stage {
                Stage::Waits if self.valid(turn.now) && self.fence.is_none() => {
                    transaction.stage = Stage::Uses(self.disk.last);
                    transaction.next = Mono(turn.now.0 + transaction.takes);
                    self.used = true;
                    users += 1;
                }
                Stage::Waits if due => {
                    turn.shared.refused += 1;
                    continue;
                }
                Stage::Uses(term) if due => {
                    // Each transaction has numbered its change.
                    let committed = self.disk.changes[turn.machine];
                    transaction.stage = Stage::Announces(Announcement {
                        term,
                        change: (committed + users) as u64,
                        is_concurrent: users > 1,
                    });
                }
                Stage::Announces(Announcement { term, .. })
                    if !self.valid(turn.now) || term != self.disk.last =>
                {
                    turn.shared.failed += 1;
                    continue;
                }
                Stage::Announces(Announcement { term, .. })
                    if 2 * transaction.known_to.len() > turn.shared.count =>
                {
                    let takes = if turn.rng.random_bool(0.05) {
                        turn.rng.random_range(0..COMMIT_MS)
                    } else {
                        2
                    };
                    transaction.stage = Stage::Commits(term);
                    transaction.next = Mono(turn.now.0 + takes);
                }
                Stage::Announces(announcement) if due => {
                    announced = announced.max(Some(announcement));
                    transaction.next = Mono(turn.now.0 + PULL_MS);
                }
                Stage::Commits(term) if due => {
                    turn.shared.commit(turn.machine, term, turn.now);
                    self.write(turn, Entry::Change(term, self.disk.changes));
                    continue;
                }
                Stage::Waits | Stage::Uses(_) | Stage::Announces(_) | Stage::Commits(_) => {}
            }
            left.push(transaction);
        }
        self.transactions.append(&mut left);
        if let Some(announcement) = announced.filter(|_| turn.now >= self.away) {
            let ask = self.with_circle(turn, |_, circle, _| circle.announce(announcement));
            self.ask(turn, &ask);
        }
    }

    fn note_answer(&mut self, from: NodeId, asked: (Term, Mono), answer: SchemaResponse) {
        for transaction in &mut self.transactions {
            if let (Stage::Announces(own), None) = (transaction.stage, answer.denial)
                && asked.0 == own.term
                && answer.announcement >= Some(own)
            {
                transaction.known_to.insert(from);
            }
        }
        self.client.note_answered(from, asked, answer);
    }

    fn write(&mut self, turn: &mut Turn<'_, Machine>, entry: Entry) {
        let message = Message::Log(self.disk.logs[turn.machine].len(), vec![entry]);
        self.disk.apply(turn.machine, entry);
        turn.persist(self.disk.clone());
        let machine = turn.machine;
        for other in (0..turn.shared.count).filter(|other| *other != machine) {
            turn.send(address(other), message.clone());
        }
    }

    /// Applies the entries of another machine, from place `at` of its log. One that has to wait is asked for again.
    fn follow(
        &mut self,
        turn: &mut Turn<'_, Machine>,
        author: usize,
        at: usize,
        entries: &[Entry],
    ) {
        let Some(repeated) = self.disk.logs[author].len().checked_sub(at) else {
            return;
        };
        for entry in entries.iter().skip(repeated) {
            if self.disk.awaits_earlier(*entry) {
                break;
            }
            if let Entry::Change(term, _) = entry {
                turn.shared
                    .apply(turn.machine, *term, turn.now, &self.disk.logs);
            }
            self.disk.apply(author, *entry);
        }
        turn.persist(self.disk.clone());
    }

    /// Has every transaction ended that the agent waits for?
    fn fenced(&mut self, turn: &mut Turn<'_, Machine>) {
        let Some((term, until)) = self.fence else {
            return;
        };
        let clock = self.disk.clock(turn.now);
        if !self.uses() {
            self.fence = None;
            self.disk.until = Mono(0);
            turn.shared.valid.remove(&turn.machine);
            self.write(turn, Entry::Mark(term));
            let deed = self.with_circle(turn, |client, circle, _| {
                client.note_ended(term, circle, clock)
            });
            self.perform(turn, deed);
        } else if until <= turn.now {
            self.fence = None;
            self.client.still_used(clock);
            self.serve(turn);
        }
    }

    fn with_circle<T>(
        &mut self,
        turn: &Turn<'_, Machine>,
        work: impl FnOnce(&mut LeaseClient, &LeaseVoters<'_>, &LeaseObservation) -> T,
    ) -> T {
        let reachable = turn.shared.reachable(turn.machine, turn.links);
        let look = LeaseObservation {
            waiting: self.waiting() > 0,
            used: self.used || self.uses(),
            marks: self.disk.marks.clone(),
            changes: (0..)
                .map(id)
                .zip(self.disk.changes.map(|it| it as u64))
                .collect(),
        };
        let others = (0..turn.shared.count).filter(|it| *it != turn.machine);
        let followed = others.map(|it| (id(it), Ordinal(it as u16 + 1))).collect();
        let members = (0..turn.shared.count).map(id).collect();
        let clock = self.disk.clock(turn.now);
        let circle = LeaseVoters {
            ordinal: Ordinal(turn.machine as u16 + 1),
            members: &members,
            without: &BTreeSet::new(),
            followed: &followed,
            reachable: &reachable,
            newest: self.voter.granted().term,
            awaited: self.voter.is_awaited(id(turn.machine), clock),
        };
        work(&mut self.client, &circle, &look)
    }

    fn step(&mut self, turn: &mut Turn<'_, Machine>) {
        let clock = self.disk.clock(turn.now);
        let (deeds, wake) = self.with_circle(turn, |client, circle, look| {
            let deeds = client.step(look, circle, clock);
            (deeds, client.next_wake(look, circle, clock))
        });
        self.voter.note_last(self.client.last());
        self.used = false;
        let wake = wake.map_or(u64::MAX, |wake| self.disk.true_time(wake).0 + 1);
        self.look = Mono(wake.max(turn.now.0 + 1));
        for deed in deeds {
            self.perform(turn, deed);
        }
    }

    fn perform(&mut self, turn: &mut Turn<'_, Machine>, deed: LeaseAction) {
        let name = turn_name(turn.machine);
        turn.note(|| format!("{name}: {deed:?}"));
        match deed {
            LeaseAction::Request(ask) => self.ask(turn, &ask),
            LeaseAction::Open { term, until } => self.open(turn, term, until),
            LeaseAction::End { term, lost } => {
                if lost {
                    self.disk.until = Mono(0);
                    turn.shared.valid.remove(&turn.machine);
                    let before = self.transactions.len();
                    self.transactions
                        .retain(|t| !matches!(t.stage, Stage::Uses(_) | Stage::Announces(_)));
                    turn.shared.cut += before - self.transactions.len();
                }
                self.fence = Some((term, Mono(turn.now.0 + FENCE_MS)));
                self.fenced(turn);
            }
        }
    }

    fn open(&mut self, turn: &mut Turn<'_, Machine>, term: Term, until: Mono) {
        self.disk.last = term;
        self.disk.until = until;
        turn.persist(self.disk.clone());
        let valid = Valid {
            term,
            until: self.disk.true_time(until),
        };
        turn.shared
            .open(turn.machine, valid, turn.now, &self.disk.logs);
        self.serve(turn);
    }

    fn ask(&mut self, turn: &mut Turn<'_, Machine>, ask: &SchemaRequest) {
        let clock = self.disk.clock(turn.now);
        for member in 0..turn.shared.count {
            if member == turn.machine {
                let answer = self.vote(turn, id(member), ask);
                self.note_answer(id(member), (ask.term, clock), answer);
            } else {
                turn.send(address(member), Message::Ask(ask.clone(), clock));
            }
        }
        self.look = Mono(turn.now.0 + 1);
    }

    fn vote(
        &mut self,
        turn: &mut Turn<'_, Machine>,
        from: NodeId,
        ask: &SchemaRequest,
    ) -> SchemaResponse {
        let members = (0..turn.shared.count).map(id).collect();
        let around = VoterContext {
            joiner: self.joiner,
            members: &members,
            able: self.client.is_settled(),
        };
        let answer = self
            .voter
            .answer(from, ask, &around, self.disk.clock(turn.now));
        if self.voter.durable() != self.disk.granted {
            self.disk.granted = self.voter.durable();
            turn.persist(self.disk.clone());
        }
        answer
    }
}

fn turn_name(machine: usize) -> char {
    char::from(b'a' + machine as u8)
}

impl Program for Machine {
    type Message = Message;
    type Disk = Disk;
    type Shared = Oracle;

    fn stopped(shared: &mut Oracle, machine: usize) {
        shared.valid.remove(&machine);
        shared.down.insert(machine);
    }

    fn complaint(shared: &mut Oracle) -> Option<String> {
        shared.wrong.take()
    }

    fn boot(turn: &mut Turn<'_, Self>) -> Self {
        let (client, voter) = Machine::start(turn.disk, turn.now);
        turn.shared.down.remove(&turn.machine);
        turn.wake_at(Mono(turn.now.0 + 1));
        Machine {
            disk: turn.disk.clone(),
            client,
            voter,
            transactions: Vec::new(),
            used: false,
            fence: None,
            pull: turn.now,
            look: turn.now,
            armed: Mono(0),
            joiner: turn.shared.joining.then(|| id(99)),
            away: Mono(0),
        }
    }

    fn wake(&mut self, turn: &mut Turn<'_, Self>) {
        if self.away.0 > 0 && self.away <= turn.now {
            self.away = Mono(0);
            (self.client, self.voter) = Machine::start(&self.disk, turn.now);
        }
        self.go_on(turn);
    }

    fn receive(&mut self, turn: &mut Turn<'_, Self>, from: SocketAddr, message: Message) {
        let sender = machine_at(from);
        let agent = turn.now >= self.away;
        match message {
            Message::Ask(ask, asked) if agent => {
                let answer = self.vote(turn, id(sender), &ask);
                if ask.kind.ends_lease() {
                    self.client.note_release();
                }
                if !matches!(ask.kind, RequestKind::Return { .. }) {
                    turn.send(from, Message::Answer((ask.term, asked), answer));
                }
            }
            Message::Answer(asked, answer) if agent => {
                self.note_answer(id(sender), asked, answer);
            }
            Message::Ask(..) | Message::Answer(..) => {}
            Message::Log(at, entries) => self.follow(turn, sender, at, &entries),
            Message::Pull(have) => {
                let own = &self.disk.logs[turn.machine];
                if have < own.len() && sender != turn.machine {
                    turn.send(from, Message::Log(have, own[have..].to_vec()));
                }
                return;
            }
        }
        self.go_on(turn);
    }

    fn persisted(shared: &mut Oracle, machine: usize, disk: &Disk) -> Result<(), String> {
        shared.stored(&disk.logs[machine]);
        Ok(())
    }
}
