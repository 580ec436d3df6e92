//! Which node is the home, in virtual time: records that spread over lossy lines, members that notice late
//! who can't be reached, partitions, crashes, and nodes that retire. One home where a majority is, none
//! elsewhere, two only for the moment in which one side has not noticed yet, and no move without need.

use crate::seeds::{Run, Tally, try_all};
use pgaa_core::failover::home::{HomeCandidate, HomePace, HomeVacancy, Writable, decide_home};
use pgaa_core::ids::{NodeId, Ordinal};
use pgaa_core::time::Mono;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

const TICK_MS: u64 = 100;

/// The loop of a node at rest turns once a second.
const TURN_MS: u64 = 1_000;

/// After the last change everybody has noticed it, waited its turn, and told the others.
const SETTLED_MS: u64 = 45_000;

/// How long two nodes may both be the home after one fault.
const DOUBLE_MS_MAX: u64 = 500;

#[derive(Clone, Copy, Default)]
struct Word {
    version: u64,
    able: bool,
    claim: u64,
}

struct Node {
    /// What it knows of every member, itself among them.
    words: Vec<Word>,
    /// Since when it has heard nothing of each member, and how long it takes to notice.
    silent: Vec<Option<(u64, u64)>>,
    vacancy: HomeVacancy,
    /// Who answered when it decided last, and which versions of the records it had.
    decided_on: Vec<(bool, u64)>,
    home: Option<usize>,
    /// Does the machine run?
    up: bool,
    /// Does its server take writes?
    able: bool,
    phase_ms: u64,
}

struct World {
    pace: HomePace,
    now_ms: u64,
    nodes: Vec<Node>,
    side: Vec<usize>,
    loss: f64,
    rng: SmallRng,
    claims: u64,
    /// Has a node made a claim that had not noticed yet that it was cut off from the majority?
    stray: bool,
    double_ms: u64,
    trace: Option<Vec<String>>,
}

fn id(number: usize) -> NodeId {
    NodeId(Uuid::from_u128(number as u128 + 1))
}

impl World {
    fn new(seed: u64, traced: bool) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = rng.random_range(2..=7);
        let pace = if rng.random_bool(0.7) {
            HomePace::FAST
        } else {
            HomePace::SLOW
        };
        let node = |_| Node {
            words: vec![Word::default(); count],
            silent: vec![None; count],
            vacancy: HomeVacancy::default(),
            decided_on: Vec::new(),
            home: None,
            up: true,
            able: true,
            phase_ms: rng.random_range(0..TURN_MS / TICK_MS) * TICK_MS,
        };
        World {
            pace,
            now_ms: 0,
            nodes: (0..count).map(node).collect(),
            side: vec![0; count],
            loss: rng.random_range(0.0..0.3),
            rng,
            claims: 0,
            stray: false,
            double_ms: 0,
            trace: traced.then(Vec::new),
        }
    }

    fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>8} ms  {}", self.now_ms, text()));
        }
    }

    fn run(&mut self, time_ms: u64) {
        let until = self.now_ms + time_ms;
        while self.now_ms < until {
            self.now_ms += TICK_MS;
            self.talk();
            for number in 0..self.nodes.len() {
                let node = &self.nodes[number];
                let due = (self.now_ms + node.phase_ms).is_multiple_of(TURN_MS);
                let woken = node.vacancy.awaits_turn() || self.known(number) != node.decided_on;
                if node.up && (due || woken) {
                    self.turn(number);
                }
            }
            if self.homes().len() > 1 {
                self.double_ms += TICK_MS;
            }
        }
    }

    fn joined(&self, one: usize, other: usize) -> bool {
        self.side[one] == self.side[other] && self.nodes[one].up && self.nodes[other].up
    }

    fn talk(&mut self) {
        for one in 0..self.nodes.len() {
            for other in 0..self.nodes.len() {
                if one == other || !self.nodes[one].up {
                    continue;
                }
                if !self.joined(one, other) {
                    // The last answer was asked for up to a period before, and the node looks once a period.
                    let (age, period) = (self.pace.answer_age_max, self.pace.ping_period);
                    let notices = self.rng.random_range(age - period..=age + period);
                    let notices = notices.as_millis() as u64;
                    self.nodes[one].silent[other].get_or_insert((self.now_ms, notices));
                    continue;
                }
                self.nodes[one].silent[other] = None;
                if !self.rng.random_bool(self.loss) {
                    self.exchange(one, other);
                }
            }
        }
    }

    fn exchange(&mut self, one: usize, other: usize) {
        for about in 0..self.nodes.len() {
            let words = [one, other].map(|n| self.nodes[n].words[about]);
            let newest = words.into_iter().max_by_key(|word| word.version).unwrap();
            for reader in [one, other] {
                self.nodes[reader].words[about] = newest;
            }
        }
    }

    fn members(&self, reader: usize) -> Vec<HomeCandidate> {
        let node = &self.nodes[reader];
        let view = |(number, word): (usize, &Word)| {
            let noticed = |(since, notices): (u64, u64)| self.now_ms - since > notices;
            let reachable = number == reader || !node.silent[number].is_some_and(noticed);
            let able = if number == reader {
                node.able
            } else {
                word.able
            };
            HomeCandidate {
                node: id(number),
                ordinal: Some(Ordinal(number as u16 + 1)),
                reachable,
                writable: match (reachable, able) {
                    (true, true) => Writable::Able,
                    (true, false) => Writable::Retires,
                    (false, _) => Writable::Silent,
                },
                claim: word.claim,
            }
        };
        node.words.iter().enumerate().map(view).collect()
    }

    /// What wakes the loop when it changes.
    fn known(&self, reader: usize) -> Vec<(bool, u64)> {
        let members = self.members(reader).into_iter();
        let words = self.nodes[reader].words.iter();
        let known = members.zip(words);
        known
            .map(|(member, word)| (member.reachable, word.version))
            .collect()
    }

    fn turn(&mut self, number: usize) {
        self.nodes[number].decided_on = self.known(number);
        let members = self.members(number);
        let node = &mut self.nodes[number];
        let verdict = decide_home(
            Mono(self.now_ms),
            id(number),
            &members,
            &self.pace,
            &mut node.vacancy,
        );
        let before = node.home;
        node.home = (0..members.len()).find(|n| Some(id(*n)) == verdict.home);
        let home = node.home;
        let word = &mut node.words[number];
        let claims = verdict.claim != word.claim;
        if claims || word.able != node.able || word.version == 0 {
            *word = Word {
                version: word.version + 1,
                able: node.able,
                claim: verdict.claim,
            };
        }
        self.claims += u64::from(claims);
        self.stray |= claims && !self.majority().contains(&number);
        if home != before {
            self.note(|| format!("node {number}: the home is {home:?}"));
        }
    }

    /// Those that call themselves the home.
    fn homes(&self) -> Vec<usize> {
        let nodes = self.nodes.iter().enumerate();
        nodes
            .filter(|(number, node)| node.up && node.able && node.home == Some(*number))
            .map(|(number, _)| number)
            .collect()
    }

    /// The members of the side that has the majority.
    fn majority(&self) -> Vec<usize> {
        let count = self.nodes.len();
        let sides = (0..count).map(|side| -> Vec<usize> {
            let here = |n: &usize| self.side[*n] == side && self.nodes[*n].up;
            (0..count).filter(here).collect()
        });
        let major = |side: &Vec<usize>| {
            2 * side.len() > count || (2 * side.len() == count && side.contains(&0))
        };
        sides.into_iter().find(major).unwrap_or_default()
    }

    /// One home that all of the majority agree on, and none elsewhere.
    fn settled(&self) -> Result<Option<usize>, String> {
        let (homes, majority) = (self.homes(), self.majority());
        let possible = majority.iter().any(|n| self.nodes[*n].able);
        let right = match homes.as_slice() {
            [] => !possible,
            [home] => {
                let agree = |n: &usize| self.nodes[*n].home == Some(*home);
                majority.contains(home) && majority.iter().all(agree)
            }
            _ => false,
        };
        if right {
            Ok(homes.first().copied())
        } else {
            Err(format!(
                "at {} ms the homes are {homes:?}; the majority is {majority:?}",
                self.now_ms
            ))
        }
    }

    /// Something happens to some nodes. Returns whether the home should stay where it is.
    fn trouble(&mut self, home: Option<usize>) -> bool {
        let count = self.nodes.len();
        let victim = self.rng.random_range(0..count);
        match self.rng.random_range(0..4) {
            0 => {
                for number in 0..count {
                    self.side[number] = self.rng.random_range(0..2);
                }
                let side = self.side.clone();
                self.note(|| format!("sides {side:?}"));
            }
            1 => {
                self.note(|| format!("node {victim} dies"));
                self.nodes[victim].up = false;
            }
            2 => {
                self.note(|| format!("node {victim} retires"));
                self.nodes[victim].able = false;
            }
            _ => {
                self.side.fill(0);
                for node in &mut self.nodes {
                    // A new agent has not decided anything yet.
                    if !node.up {
                        node.vacancy = HomeVacancy::default();
                        node.home = None;
                    }
                    (node.up, node.able) = (true, true);
                }
                self.note(|| "all is well again".to_owned());
            }
        }
        home.is_some_and(|home| self.nodes[home].able && self.majority().contains(&home))
    }
}

fn troubles(seed: u64, traced: bool) -> Run {
    let mut world = World::new(seed, traced);
    let mut tally = Tally::new();
    let verdict = unfold(&mut world, &mut tally);
    tally.insert("moves", world.claims);
    tally.insert("ms with two homes", world.double_ms);
    Run {
        verdict,
        trace: world.trace.take().unwrap_or_default(),
        tally,
    }
}

fn unfold(world: &mut World, tally: &mut Tally) -> Result<(), String> {
    world.run(SETTLED_MS);
    let mut home = world.settled()?;
    for _ in 0..12 {
        let double_ms = world.double_ms;
        let stays = world.trouble(home);
        world.run(SETTLED_MS);
        let now = world.settled()?;
        // Its claim is the highest when the network is back.
        if stays && now != home && std::mem::take(&mut world.stray) {
            *tally.entry("stray").or_default() += 1;
        } else if stays && now != home {
            return Err(format!(
                "the home moved from {home:?} to {now:?} for nothing"
            ));
        }
        let double_ms = world.double_ms - double_ms;
        if double_ms > DOUBLE_MS_MAX {
            return Err(format!("there were two homes for {double_ms} ms"));
        }
        *tally.entry("stayed").or_default() += u64::from(stays);
        home = now;
    }
    Ok(())
}

#[test]
fn a_majority_has_one_home_that_moves_only_when_it_must() {
    let tally = try_all(
        "a_majority_has_one_home_that_moves_only_when_it_must",
        &[],
        400,
        troubles,
    );
    if std::env::var_os("SEED").is_none() {
        for what in ["moves", "stayed"] {
            assert!(tally.get(what).is_some_and(|n| *n > 0), "never {what}");
        }
        let stray = tally.get("stray").copied().unwrap_or(0);
        assert!(stray * 200 < tally["stayed"], "{stray} moves for nothing");
    }
}
