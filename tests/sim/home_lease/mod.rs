//! The lease of the home in virtual time: cuts in one direction, messages that take seconds, agents that die or freeze,
//! servers that lose power, spools that take long to apply, clocks that drift, planned moves, and changes of the mode.

mod change;
mod executor;
#[path = "../../../agent/module/src/session/home/lease.rs"]
mod lease;
mod machine;
mod sites;

use crate::seeds::{Run, Tally, try_all};
use machine::{Machine, Server, World, id};
use pgaa_core::failover::home_lease::SiteId;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const TICK_MS: u64 = 10;
const FAULTS: usize = 30;

/// After the last fault has ended: promises of restarted agents, delayed messages, and failed elections.
const SETTLED_MS: u64 = 30_000;

#[derive(Clone)]
struct Home {
    /// Of each machine, the last commit of this home's roles that it has made, and the last that has returned.
    written: Vec<u64>,
    acknowledged: Vec<u64>,
    writer: Option<usize>,
}

struct Story {
    world: Rc<World>,
    homes: Vec<Home>,
    /// Of each machine, the last commit in the mode "any", until a home writes.
    unleased: Vec<u64>,
    /// Safety must not depend on relays, so most stories have none.
    relays: bool,
    tally: Tally,
    trace: Vec<String>,
}

impl Story {
    fn new(seed: u64, has_witness: bool) -> Story {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = if has_witness {
            3
        } else {
            [2, 3, 3, 3, 4, 5][rng.random_range(0..6)]
        };
        let witness = has_witness.then(|| rng.random_range(0..count));
        let layout = (0..count).map(|it| (0, witness == Some(it))).collect();
        Story::with_layout(rng, layout, vec![None])
    }

    /// Takes each machine's site and whether it is a witness, and the site that each home prefers.
    fn with_layout(
        mut rng: SmallRng,
        layout: Vec<(u64, bool)>,
        homes: Vec<Option<SiteId>>,
    ) -> Story {
        let count = layout.len();
        let home = Home {
            written: vec![0; count],
            acknowledged: vec![0; count],
            writer: None,
        };
        let machine = |(site, is_witness): (u64, bool)| Machine {
            writes: Cell::default(),
            changed_in: Cell::default(),
            site,
            known: Cell::new(count),
            is_manual: Cell::default(),
            is_witness,
            commits_alone: Cell::default(),
            agent: RefCell::default(),
            server: RefCell::new((!is_witness).then(Server::default)),
            applied: RefCell::new(vec![0; count]),
            flushed: RefCell::new(vec![0; count]),
            spooled: RefCell::new(vec![0; count]),
            busy_until: Cell::default(),
            hung_since: Cell::default(),
            is_closed: Cell::default(),
            stored: Default::default(),
            rate: rng.random_range(990..=1010),
        };
        let world = Rc::new(World {
            machines: layout.into_iter().map(machine).collect(),
            homes,
            executor: executor::Executor::default(),
            cuts: RefCell::default(),
            stalls: Cell::new(0.0),
            rng: RefCell::new(rng),
        });
        (0..count).for_each(|machine| world.start_agent(machine));
        Story {
            homes: vec![home; world.homes.len()],
            world,
            unleased: vec![0; count],
            relays: false,
            tally: Tally::new(),
            trace: Vec::new(),
        }
    }

    fn random(&self, below: usize) -> usize {
        self.world.rng.borrow_mut().random_range(0..below)
    }

    fn note(&mut self, text: &str) {
        self.trace
            .push(format!("{:6} {text}", self.world.executor.now_ms()));
    }

    fn count(&self) -> usize {
        self.world.machines.len()
    }

    fn writers(&self, home: usize) -> Vec<usize> {
        let can_commit = |machine: &usize| self.world.can_commit(*machine, home);
        (0..self.count()).filter(can_commit).collect()
    }

    /// Applications write wherever they can, and streams lag.
    fn run(&mut self, ms: u64) -> Result<(), String> {
        let world = Rc::clone(&self.world);
        let all = 0..world.machines.len();
        for _ in 0..ms / TICK_MS {
            world.executor.run_until(world.executor.now_ms() + TICK_MS);
            for home in 0..self.homes.len() {
                match self.writers(home)[..] {
                    [] => {}
                    [writer] => self.write(writer, home)?,
                    ref writers => {
                        return Err(format!("{writers:?} take writes of {home} at once"));
                    }
                }
            }
            for (from, to) in all
                .clone()
                .flat_map(|from| all.clone().map(move |to| (from, to)))
            {
                self.apply(from, to);
                let is_up = [from, to].iter().all(|it| {
                    world.machines[*it].server.borrow().is_some()
                        && world.machines[*it].hung_since.get().is_none()
                });
                if from != to && is_up && world.is_linked(from, to) && self.random(8) == 0 {
                    let written = world.machines[from].applied.borrow()[from];
                    world.machines[to].spooled.borrow_mut()[from] = written;
                    self.relay(from, to);
                    for (number, home) in self.homes.iter_mut().enumerate() {
                        if world.can_commit(from, number) && world.is_linked(to, from) {
                            home.acknowledged[from] = home.written[from];
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Passes on what a peer has applied of servers that are down.
    fn relay(&self, peer: usize, to: usize) {
        let machines = &self.world.machines;
        let is_relayed = |it: &usize| self.relays && machines[*it].server.borrow().is_none();
        for author in (0..self.count()).filter(is_relayed) {
            let spooled = &mut machines[to].spooled.borrow_mut()[author];
            *spooled = machines[peer].flushed.borrow()[author].max(*spooled);
        }
    }

    /// A worker needs no connection. Its own commits reach the disk later.
    fn apply(&self, author: usize, on: usize) {
        let machine = &self.world.machines[on];
        let mut applied = machine.applied.borrow_mut();
        if author == on || self.random(20) == 0 {
            machine.flushed.borrow_mut()[author] = applied[author];
        } else if machine.server.borrow().is_some()
            && self.world.executor.now_ms() >= machine.busy_until.get()
        {
            applied[author] = machine.spooled.borrow()[author];
        }
    }

    fn cut_power(&self, machine: usize) {
        let machine = &self.world.machines[machine];
        machine.server.take();
        machine.applied.replace(machine.flushed.borrow().clone());
    }

    fn occupy_workers(&self, machine: usize, ms: u64) {
        self.world.machines[machine]
            .busy_until
            .set(self.world.executor.now_ms() + ms);
    }

    /// An acknowledged commit is on two machines, which is enough for every majority of three or four.
    fn write(&mut self, writer: usize, home: usize) -> Result<(), String> {
        let world = Rc::clone(&self.world);
        let mut applied = world.machines[writer].applied.borrow_mut();
        applied[writer] += 1;
        self.homes[home].written[writer] = applied[writer];
        let unleased = std::mem::replace(&mut self.unleased, vec![0; applied.len()]);
        if applied.iter().zip(&unleased).any(|(has, it)| has < it) {
            return Err(format!(
                "the first home {writer} has {applied:?} of {unleased:?}"
            ));
        }
        if world.machines[writer].commits_alone.get() {
            self.homes[home].acknowledged[writer] = applied[writer];
            *self.tally.entry("commits without a copy").or_default() += 1;
        }
        if self.homes[home].writer.replace(writer) != Some(writer) {
            *self.tally.entry("homes").or_default() += 1;
            self.note(&format!("{writer} writes for {home}"));
        }
        if applied.len() <= 4
            && applied
                .iter()
                .zip(&self.homes[home].acknowledged)
                .any(|(has, needed)| has < needed)
        {
            Err(format!(
                "{writer} writes with {applied:?}, but {:?} were acknowledged",
                self.homes[home].acknowledged
            ))
        } else {
            Ok(())
        }
    }

    fn fault(&mut self) {
        let (world, count) = (Rc::clone(&self.world), self.count());
        let (any, other) = (self.random(count), self.random(count));
        let home =
            self.homes.len() - 1 - self.world.executor.now_ms() as usize / 10 % self.homes.len();
        let victim = self.homes[home]
            .writer
            .filter(|_| self.random(2) == 0)
            .unwrap_or(any);
        let kind = self.random(17);
        self.note(&format!("fault {kind} of {victim} and {other}"));
        let others = (0..count).filter(|it| *it != victim);
        match kind {
            0 | 1 => world
                .cuts
                .borrow_mut()
                .extend(others.flat_map(|it| [(it, victim), (victim, it)])),
            2 => world
                .cuts
                .borrow_mut()
                .extend(others.filter(|it| *it == other).map(|it| (it, victim))),
            3 => world.stop_agent(victim, false),
            4 => world.stop_agent(victim, true),
            5 => drop(world.executor.frozen.borrow_mut().insert(victim)),
            6 => self.cut_power(victim),
            7 => world.stalls.set(0.05),
            8 => {
                let writer = self.homes[home].writer.filter(|it| *it != other);
                let host = writer.and_then(|it| world.host(it, home));
                host.inspect(|host| pgaa_core::failover::home_lease::move_home(host, id(other)));
            }
            9 => others.for_each(|it| self.occupy_workers(it, self.random(12_000) as u64)),
            10 => (0..count).for_each(|it| self.cut_power(it)),
            11 => world.machines[victim]
                .hung_since
                .set(Some(world.executor.now_ms())),
            12 => world.machines[victim].is_closed.set(true),
            _ => self.heal(),
        }
    }

    fn heal(&self) {
        let world = &self.world;
        world.cuts.borrow_mut().clear();
        world.executor.frozen.borrow_mut().clear();
        world.stalls.set(0.0);
        for (number, machine) in world.machines.iter().enumerate() {
            machine.hung_since.take();
            machine.is_closed.take();
            if !machine.is_witness {
                machine.server.borrow_mut().get_or_insert_default();
            }
            if machine.agent.borrow().is_none() {
                world.stop_agent(number, false);
                world.start_agent(number);
            }
        }
    }

    fn play(&mut self) -> Result<(), String> {
        for _ in 0..FAULTS {
            let pause = [20, 300, 2_500, 6_000][self.random(4)];
            self.run(self.random(pause) as u64)?;
            self.fault();
        }
        self.heal();
        self.run(SETTLED_MS)?;
        let home = self.writers(0);
        // It needs no agent of its own, and goes on while the others restart theirs.
        for machine in 0..self.count() {
            self.world.stop_agent(machine, home != [machine]);
        }
        for _ in 0..100 {
            self.run(50)?;
            if home.is_empty() || self.writers(0) != home {
                return Err(format!(
                    "in a healthy mesh the home was {home:?}, then {:?}",
                    self.writers(0)
                ));
            }
        }
        Ok(())
    }
}

fn simulate(name: &str, has_witness: bool) -> Tally {
    let tally = try_all(name, &[113, 314], 1000, |seed, _| {
        let mut story = Story::new(seed, has_witness);
        let verdict = story.play();
        // Tasks hold the world that holds them.
        story.world.executor.kill(|_| true);
        Run {
            verdict,
            trace: story.trace,
            tally: story.tally,
        }
    });
    assert!(tally["homes"] > 1, "the home never moved");
    tally
}

#[test]
fn there_are_never_two_writers_and_each_has_all_acknowledged_commits() {
    simulate(
        "there_are_never_two_writers_and_each_has_all_acknowledged_commits",
        false,
    );
}

#[test]
fn with_a_witness_a_home_commits_alone_and_no_returned_commit_is_lost() {
    let tally = simulate(
        "with_a_witness_a_home_commits_alone_and_no_returned_commit_is_lost",
        true,
    );
    assert!(tally["commits without a copy"] > 0);
}

/// The home is lost for good while the others need a minute for what it has sent. One of them takes longer.
#[test]
fn a_failover_waits_for_a_long_replay_in_one_term() -> Result<(), String> {
    let stories = (0..).map(|seed| Story::new(seed, false));
    for (round, mut story) in stories.filter(|it| it.count() == 3).take(6).enumerate() {
        story.run(10_000)?;
        let (world, home) = (
            Rc::clone(&story.world),
            story.homes[0].writer.ok_or("no home")?,
        );
        let quickest = (home + 1 + round % 2) % 3;
        (0..3)
            .for_each(|it| story.occupy_workers(it, if it == quickest { 60_000 } else { 600_000 }));
        story.run(1_000)?;
        world.stop_agent(home, false);
        story.cut_power(home);
        for other in &world.machines {
            other.spooled.borrow_mut()[home] = story.homes[0].acknowledged[home];
        }
        story.run(10_000)?;
        let vote = world.machines[quickest].vote(0);
        story.run(45_000)?;
        assert_eq!(
            (story.writers(0), world.machines[quickest].vote(0)),
            (vec![], vote)
        );
        story.run(20_000)?;
        assert_eq!(story.writers(0), [quickest]);
        world.executor.kill(|_| true);
    }
    Ok(())
}

/// Its agent goes on saying that it is the home, and able.
#[test]
fn a_home_that_answers_but_cannot_flush_is_replaced_if_the_others_are_a_majority()
-> Result<(), String> {
    for mut story in (0..60).map(|seed| Story::new(seed, false)) {
        story.run(10_000)?;
        let (world, home) = (
            Rc::clone(&story.world),
            story.homes[0].writer.ok_or("no home")?,
        );
        world.machines[home]
            .hung_since
            .set(Some(world.executor.now_ms()));
        story.run(8_000)?;
        let writers = story.writers(0);
        assert!(
            writers.len() == 1 && (writers == [home]) == (world.machines.len() == 2),
            "{:?}",
            story.trace
        );
        story.run(20_000)?;
        story.heal();
        story.run(10_000)?;
        assert_eq!(story.writers(0), writers);
        world.executor.kill(|_| true);
    }
    Ok(())
}

/// Only its own agent knows. Of two nodes it stays the home, because its open sessions can still write.
#[test]
fn a_home_that_cannot_fence_gives_way_if_the_others_are_a_majority() -> Result<(), String> {
    for mut story in (0..60).map(|seed| Story::new(seed, seed % 4 == 0)) {
        story.run(10_000)?;
        let (world, home) = (
            Rc::clone(&story.world),
            story.homes[0].writer.ok_or("no home")?,
        );
        world.machines[home].is_closed.set(true);
        story.run(25_000)?;
        let writers = story.writers(0);
        assert!(
            writers.len() == 1 && (writers == [home]) == (world.machines.len() == 2),
            "{writers:?} of {} write: {:?}",
            world.machines.len(),
            story.trace
        );
        world.executor.kill(|_| true);
    }
    Ok(())
}
