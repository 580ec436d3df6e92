//! The row check against a model of pglogical, with and without the module: whatever applications do to the
//! same keys on three to five nodes, and whatever is cut meanwhile, all nodes are equal after the
//! last heal and check, and no check undoes what was written last.

mod busy;
mod mesh;
mod races;
mod world;

use crate::seeds::{Run, Tally, try_all};
use mesh::Checker;
use pgaa_core::verify::Key;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::{Arc, Mutex, MutexGuard};
use world::{Done, How, World, Write, value_of};

/// The longest a fence may wait in a run that goes on; the shell gives up after a minute.
const STEPS: usize = 400;
/// Rounds after which the checks must have come to an end.
const ROUNDS_MAX: usize = 60;
/// Attempts after which a stream must have gone on, when every agent makes way.
const ATTEMPTS_MAX: usize = 20_000;
/// So many steps after the last write most orders may still take very long.
const LATE_MAX: usize = 600;
/// By how much a clock is wrong where one is, microseconds: more than a story lasts, or a little.
const WRONG_US: [i64; 4] = [-1_000_000_000, -3_000, 3_000, 1_000_000_000];

type Shared = Arc<Mutex<World>>;

fn held(world: &Shared) -> MutexGuard<'_, World> {
    world.lock().unwrap()
}

struct Story {
    world: Shared,
    rng: StdRng,
    tally: Tally,
    keys: Vec<Key>,
    /// So many values of the unique column are written; 0: it stays null.
    values: i64,
    /// How often a change is skipped that stops nothing itself.
    skips: f64,
    /// Who goes, how, and after how many steps.
    parts: Option<(usize, How, usize)>,
    checkers: Vec<Option<Checker>>,
}

impl Story {
    fn new(seed: u64, traced: bool, is_ordered: bool) -> Story {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = rng.random_range(3..=5);
        let mut world = World::new(count, seed, traced);
        world.is_ordered = is_ordered;
        world.slower = [1, 10, 50][rng.random_range(0..3)];
        world.late = rng.random_bool(0.4);
        if rng.random_bool(0.15) {
            let wrong = rng.random_range(0..count);
            world.ahead_us[wrong] = WRONG_US[rng.random_range(0..WRONG_US.len())];
        }
        let keys = (0..rng.random_range(1..=4)).map(|k: i32| vec![k.to_string()]);
        Story {
            keys: keys.collect(),
            values: [0, 1, 2, 3][rng.random_range(0..4)],
            skips: [0.0, 0.02, 0.2][rng.random_range(0..3)],
            parts: rng.random_bool(0.4).then(|| {
                let how = [How::Dies, How::Leaves][rng.random_range(0..2)];
                // Mostly what it wrote last is not overwritten by others.
                let after = [rng.random_range(0..STEPS), STEPS - 20, STEPS];
                (
                    rng.random_range(0..count),
                    how,
                    after[rng.random_range(0..3)],
                )
            }),
            world: Arc::new(Mutex::new(world)),
            checkers: (0..count).map(|_| None).collect(),
            rng,
            tally: Tally::new(),
        }
    }

    fn any(&mut self) -> usize {
        self.rng.random_range(0..self.checkers.len())
    }

    fn step(&mut self) {
        // Often several things happen within one microsecond.
        held(&self.world).now_us += self.rng.random_range(0..3) * self.rng.random_range(0..1000);
        match self.rng.random_range(0..100) {
            0..30 => {
                let at = self.any();
                let write = if self.rng.random_bool(0.5) {
                    Write::Delete
                } else {
                    Write::Put(self.rng.random_range(0..=self.values))
                };
                let key = self.keys[self.rng.random_range(0..self.keys.len())].clone();
                held(&self.world).write(at, &key, write);
            }
            30..33 => {
                let (from, to) = (self.any(), self.any());
                let mut world = held(&self.world);
                world.note(|| format!("{from} to {to} is cut"));
                world.cut.push((from, to));
            }
            33..36 => self.heal(),
            36..38 => {
                // The agent stops in the middle of whatever it does.
                let at = self.any();
                if self.checkers[at].take().is_some() {
                    *self.tally.entry("checks broken off").or_default() += 1;
                }
            }
            38..45 => self.deliver(),
            45..65 => self.check(),
            _ => self.apply(),
        }
    }

    /// With the module: records spread, agents take their turns, and at times nobody writes for a while.
    fn watch(&mut self) {
        if !held(&self.world).is_ordered {
            return;
        }
        let turns = if self.rng.random_bool(0.03) { 60 } else { 1 };
        for _ in 0..turns {
            let to = self.any();
            for of in 0..self.checkers.len() {
                if self.rng.random_bool(0.7) {
                    held(&self.world).gossip(of, to);
                }
            }
            held(&self.world).watch(to);
            held(&self.world).now_us += 100;
            for _ in 0..self.checkers.len() {
                self.apply();
            }
        }
    }

    /// A node goes, when its time has come.
    fn part(&mut self, step: usize) {
        let mut world = held(&self.world);
        match self.parts {
            Some((who, how, after)) if step >= after && world.parting.is_none() => {
                world.part(who, how);
            }
            Some(_) if self.rng.random_bool(0.05) => world.go_on_parting(&self.keys),
            Some(_) | None => {}
        }
        for (at, checker) in self.checkers.iter_mut().enumerate() {
            if world.is_gone(at) {
                *checker = None;
            }
        }
    }

    fn heal(&mut self) {
        let mut world = held(&self.world);
        world.note(|| "all cuts are healed".to_owned());
        world.cut.clear();
    }

    fn apply(&mut self) {
        let streams = held(&self.world).streams();
        if streams.is_empty() {
            return;
        }
        let (from, to) = streams[self.rng.random_range(0..streams.len())];
        for _ in 0..self.rng.random_range(1..4) {
            let (acts, skips) = (self.rng.random_bool(0.3), self.rng.random_bool(self.skips));
            let mut world = held(&self.world);
            if !world.streams().contains(&(from, to)) {
                return;
            }
            if skips || (acts && world.stuck.contains(&(from, to))) {
                world.go_past((from, to))
            } else {
                world.apply(from, to)
            }
        }
    }

    /// An order arrives, if one is due.
    fn deliver(&mut self) {
        let mut world = held(&self.world);
        let now_us = world.now_us;
        let orders = world.orders.iter().enumerate();
        let due: Vec<usize> = orders
            .filter(|(_, order)| order.due_us <= now_us)
            .map(|(place, _)| place)
            .collect();
        if !due.is_empty() {
            world.deliver(due[self.rng.random_range(0..due.len())]);
        }
    }

    fn check(&mut self) {
        let at = self.any();
        if self.checkers[at].is_none() {
            self.checkers[at] = Checker::begin(&self.world, at, &mut self.rng);
        }
        if let Some(checker) = &mut self.checkers[at]
            && checker.go_on(&self.world, &mut self.tally)
        {
            self.checkers[at] = None;
        }
    }

    /// Nobody writes any more, all is healed, and the checks come to an end. Orders that nobody
    /// waits for any more arrive after that, too late to be carried out.
    fn settle(&mut self) -> Result<(), String> {
        self.heal();
        let late_for = self.rng.random_range(0..LATE_MAX);
        let mut steps = 0;
        loop {
            held(&self.world).late &= steps < late_for;
            self.part(STEPS);
            if self.has_unread_deletes() {
                self.watch();
            }
            self.drain()?;
            let open = {
                let world = held(&self.world);
                let mut members = world.members().into_iter();
                !world.has_parted() || members.any(|at| !world.nodes[at].suspects.is_empty())
            };
            if !open && !self.has_unread_deletes() && self.checkers.iter().all(Option::is_none) {
                break;
            }
            self.check();
            self.deliver();
            held(&self.world).now_us += 1_000;
            steps += 1;
            // Each round takes so many polls at most, on each node.
            if steps > ROUNDS_MAX * 200 * self.checkers.len() {
                return Err("the checks don't come to an end".to_owned());
            }
        }
        let mut world = held(&self.world);
        world
            .orders
            .sort_by_key(|order| std::cmp::Reverse(order.due_us));
        while let Some(last) = world.orders.last() {
            world.now_us = world.now_us.max(last.due_us);
            let place = world.orders.len() - 1;
            world.count("orders that arrived after the last check");
            world.deliver(place);
        }
        Ok(())
    }

    fn has_unread_deletes(&self) -> bool {
        let world = held(&self.world);
        world
            .members()
            .into_iter()
            .any(|at| world.has_unread_deletes(at))
    }

    /// All that was sent arrives.
    fn drain(&mut self) -> Result<(), String> {
        for _ in 0..ATTEMPTS_MAX {
            if held(&self.world).streams().is_empty() {
                return Ok(());
            }
            self.apply();
        }
        Err("a stream stands still for ever".to_owned())
    }

    fn judge(&mut self) -> Result<(), String> {
        self.settle()?;
        let mut world = held(&self.world);
        self.tally.append(&mut world.tally);
        if let Some(wrong) = world.wrong.take() {
            return Err(wrong);
        }
        let members = world.members();
        let first = &world.nodes[members[0]].rows;
        for at in members {
            for key in &self.keys {
                let (here, there) = (first.get(key), world.nodes[at].rows.get(key));
                if here.map(|row| row.content) != there.map(|row| row.content) {
                    return Err(format!(
                        "{key:?} is {here:?} on the first and {there:?} on {at}"
                    ));
                }
            }
        }
        if !world.clocks_agree() {
            *self.tally.entry("stories with a wrong clock").or_default() += 1;
            return Ok(());
        }
        let lost = world.lost();
        for (key, done) in &world.done {
            let left = |one: &&Done| !lost.contains(&(key.clone(), one.stamp));
            let done: Vec<Done> = done.iter().filter(left).copied().collect();
            if done.is_empty() {
                continue;
            }
            let found = first.get(key).map(|row| row.content);
            let newest = done.iter().max_by_key(|one| one.stamp).unwrap();
            if newest.content.is_none() && world.is_doubtful(newest.stamp) {
                *self
                    .tally
                    .entry("keys that a dead node deleted last")
                    .or_default() += 1;
                continue;
            }
            let fate = last_write(&done, found, |newest| overtaken(&world, key, newest))
                .map_err(|why| format!("{key:?} {why}, and is {found:?}"))?;
            *self.tally.entry(fate).or_default() += 1;
        }
        Ok(())
    }
}

/// What became of the last write of a key.
fn last_write(
    done: &[Done],
    found: Option<i64>,
    overtaken: impl Fn(&Done) -> bool,
) -> Result<&'static str, String> {
    let newest = done.iter().max_by_key(|one| one.stamp).unwrap();
    let at_us = newest.stamp.at_us;
    let alone = done.iter().filter(|one| one.stamp.at_us == at_us).count() == 1;
    let deleted = done.iter().any(|one| one.content.is_none());
    match (found == newest.content, newest.content) {
        (true, _) => Ok("keys as last-update-wins has them"),
        (false, None) if alone => Err("was deleted last".to_owned()),
        (false, None) => Ok("keys that live although they were deleted last"),
        (false, Some(_)) if overtaken(newest) => Ok("keys that another took the value of"),
        (false, Some(_)) if deleted || !alone => {
            Ok("keys whose last write an older delete destroyed")
        }
        (false, Some(_)) => Err(format!("was written last as {newest:?}")),
    }
}

/// Was the value of the unique column that this write brought written to another row later, or had its row lost it by then?
fn overtaken(world: &World, key: &Key, newest: &Done) -> bool {
    let value = |one: &Done| one.content.and_then(value_of);
    let mut others = world.done.iter().filter(|(other, _)| *other != key);
    let had_lost = newest
        .content
        .is_some_and(|content| world.displaced.contains(&content));
    had_lost
        || value(newest).is_some()
            && others.any(|(_, done)| {
                let mut later = done.iter().filter(|one| one.stamp >= newest.stamp);
                later.any(|one| value(one) == value(newest))
            })
}

fn run(seed: u64, traced: bool, is_ordered: bool) -> Run {
    run_story(Story::new(seed, traced, is_ordered))
}

#[test]
fn slow_nodes_become_equal_too() {
    let tally = try_all("rows::slow", &[], 300, |seed, traced| {
        let story = Story::new(seed, traced, true);
        let mut world = held(&story.world);
        (world.is_slow, world.slower) = (true, 4);
        drop(world);
        run_story(story)
    });
    assert_happened(&tally, &["rows repaired", "rounds with expired repairs"]);
}

fn run_story(mut story: Story) -> Run {
    for step in 0..STEPS {
        story.step();
        story.watch();
        story.part(step);
    }
    let verdict = story.judge();
    let trace = held(&story.world).trace.take().unwrap_or_default();
    Run {
        verdict,
        trace,
        tally: std::mem::take(&mut story.tally),
    }
}

#[test]
fn in_causal_order_all_nodes_are_equal_although_deletes_are_forgotten() {
    let tally = try_all("rows::in_causal", &[], 1_000, |seed, traced| {
        run(seed, traced, true)
    });
    assert_happened(
        &tally,
        &[
            "rows repaired",
            "deletes that were never decoded",
            "nodes that left",
            "nodes that were forgotten",
        ],
    );
}

#[test]
fn all_nodes_are_equal_after_the_last_check() {
    let tally = try_all("rows::all", &[901, 1628], 2_000, |seed, traced| {
        run(seed, traced, false)
    });
    assert_happened(
        &tally,
        &[
            "rows repaired",
            "rows seen to be equal",
            "checks broken off",
            "inserts that met a rival",
            "repairs that met a rival",
            "streams that stood still",
            "changes that stopped a stream and were skipped",
            "other changes that were skipped",
            "orders that arrived after the last check",
            "stories with a wrong clock",
            "nodes that left",
            "nodes that were forgotten",
        ],
    );
}

fn assert_happened(tally: &Tally, events: &[&str]) {
    for what in events {
        let happened = tally.get(what).is_some_and(|count| *count > 0);
        assert!(
            happened || std::env::var_os("SEED").is_some(),
            "never {what}"
        );
    }
}
