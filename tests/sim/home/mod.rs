//! The homes that no lease enforces, in virtual time. A planned change lets no application write on a server that lacks its earlier
//! commits. A failure does so only if their server is absent. A majority has one home, which moves only when it must.

mod world;

use crate::seeds::{Run, Tally, try_all};
use pgaa_core::failover::home::{HomeKeeper, HomeKey, Standing};
use rand::RngExt;
use world::{TICK_MS, World, id};

/// After the last change everybody has noticed it, waited its turn, and told the others.
const SETTLED_MS: u64 = 35_000;

/// How long two nodes may both be the home of the mesh after one fault.
const DOUBLE_MS_MAX: u64 = 500;

impl World {
    fn servers(&self) -> usize {
        self.nodes.iter().filter(|it| it.site.is_some()).count()
    }

    fn run_until(&mut self, time_ms: u64, number: usize, is_reached: impl Fn(&HomeKeeper) -> bool) {
        for _ in 0..time_ms / TICK_MS {
            self.run(TICK_MS);
            if self.nodes[number].keeper.as_ref().is_some_and(&is_reached) {
                return;
            }
        }
    }

    /// The server sends all its commits to those that run, and stops.
    fn stop_cleanly(&mut self, number: usize) {
        for other in (0..self.servers())
            .filter(|it| self.has_server(*it))
            .collect::<Vec<_>>()
        {
            self.copy_commits(number, other);
        }
        self.nodes[number].standing = Standing::Down;
    }

    /// A planned change, often beside a stream that is blocked.
    fn maintain(&mut self) {
        let [victim, slow] = [(); 2].map(|()| self.rng.random_range(0..self.servers()));
        let (kind, outage_ms) = (
            self.rng.random_range(0..4),
            self.rng.random_range(0..15_000),
        );
        self.nodes[slow].blocked_until = self.now_ms + self.rng.random_range(0..20_000);
        self.note(|| format!("maintenance {kind} of node {victim}, and node {slow} is slow"));
        if kind == 0 {
            self.nodes[victim]
                .keeper
                .as_mut()
                .map(|it| it.request_move(None, false));
            self.run(20_000);
            return self.nodes[victim]
                .keeper
                .iter_mut()
                .for_each(HomeKeeper::cancel_move);
        }
        if kind > 1 {
            self.nodes[victim].standing = Standing::Retiring;
            self.run_until(10_000, victim, |it| !it.awaits_successor());
            self.nodes[victim].standing = Standing::Unable;
            self.run(2500);
            self.run_until(7500, victim, |it| !it.is_handing_over());
        }
        self.stop_cleanly(victim);
        if kind == 3 {
            self.power_off(victim);
        }
        self.run(outage_ms);
        self.power_on(victim);
    }

    /// Returns whether applications may lose the server that they write on.
    fn fail(&mut self) -> bool {
        let victim = self.rng.random_range(0..self.nodes.len());
        let kind = self.rng.random_range(0..4);
        self.note(|| format!("failure {kind} of node {victim}"));
        match kind {
            0 => self.power_off(victim),
            1 => self.nodes[victim].side = 1,
            2 => self.nodes[victim].standing = Standing::Down,
            _ => {
                let site = self.nodes[victim].site;
                self.nodes
                    .iter_mut()
                    .for_each(|it| it.side = usize::from(it.site == site));
                self.balancers
                    .iter_mut()
                    .for_each(|it| it.side = usize::from(Some(it.site) == site));
                return self.balancers[0].key == HomeKey::Mesh;
            }
        }
        true
    }

    fn heal(&mut self) {
        self.note(|| "all is well again".to_owned());
        for number in 0..self.nodes.len() {
            self.nodes[number].side = 0;
            self.nodes[number].blocked_until = self.now_ms + self.rng.random_range(0..8000);
            self.power_on(number);
        }
        self.balancers.iter_mut().for_each(|it| it.side = 0);
    }

    /// The members of the side that has the majority.
    fn majority(&self) -> Vec<usize> {
        let count = self.nodes.len();
        let sides = [0, 1].map(|side| -> Vec<usize> {
            let is_here =
                |it: &usize| self.nodes[*it].side == side && self.nodes[*it].keeper.is_some();
            (0..count).filter(is_here).collect()
        });
        let is_major = |side: &Vec<usize>| {
            2 * side.len() > count || 2 * side.len() == count && side.contains(&0)
        };
        sides.into_iter().find(is_major).unwrap_or_default()
    }

    /// One home of the mesh that all of the majority agree on, and none elsewhere. Each site's application writes, in its own site if it can.
    fn settled(&self) -> Result<Option<usize>, String> {
        let (homes, majority) = (self.serving(&HomeKey::Mesh), self.majority());
        let is_right = match homes.as_slice() {
            [] => !majority.iter().any(|it| self.has_server(*it)),
            [home] => {
                majority.contains(home)
                    && majority
                        .iter()
                        .all(|it| self.named(*it, &HomeKey::Mesh) == Some(id(*home)))
            }
            _ => false,
        };
        if !is_right {
            return Err(format!(
                "at {} ms the homes are {homes:?}; the majority is {majority:?}",
                self.now_ms
            ));
        }
        for balancer in self.balancers.iter().filter(|it| it.key != HomeKey::Mesh) {
            let usable = (0..self.servers())
                .filter(|it| self.has_server(*it) && self.nodes[*it].side == balancer.side);
            let is_local = |it: &usize| self.nodes[*it].site == Some(balancer.site);
            let best = usable.map(|it| is_local(&it)).max();
            if balancer
                .sessions
                .iter()
                .any(|on| on.map(|it| is_local(&it)) != best)
            {
                return Err(format!(
                    "at {} ms {} writes on {:?}",
                    self.now_ms, balancer.site, balancer.sessions
                ));
            }
        }
        Ok(homes.first().copied())
    }

    fn ensure_none_stale(&self) -> Result<(), String> {
        match self.balancers.iter().find(|it| !it.stale.is_empty()) {
            Some(it) => Err(format!(
                "by {} ms {} has written on stale rows: {:?}",
                self.now_ms, it.site, it.stale[0]
            )),
            None => Ok(()),
        }
    }

    /// A server may lack the commits of one that was absent, because the row locks report their conflicts. Returns how many such writes there were.
    fn excuse_stale(&mut self, excused: &[(usize, usize)]) -> Result<u64, String> {
        let stale: Vec<_> = self
            .balancers
            .iter_mut()
            .flat_map(|it| std::mem::take(&mut it.stale))
            .collect();
        match stale.iter().find(|it| !excused.contains(it)) {
            Some(hidden) => Err(format!("by {} ms {hidden:?} were not absent", self.now_ms)),
            None => Ok(stale.len() as u64),
        }
    }

    /// Each pair of a server, and another one that it can't reach.
    fn absences(&self) -> Vec<(usize, usize)> {
        let servers = || 0..self.servers();
        let pairs = servers().flat_map(|server| servers().map(move |other| (server, other)));
        pairs
            .filter(|(server, other)| !self.is_linked(*server, *other) || !self.has_server(*other))
            .collect()
    }
}

fn unfold(world: &mut World, tally: &mut Tally) -> Result<(), String> {
    world.run(SETTLED_MS);
    for _ in 0..4 {
        world.maintain();
        world.run(SETTLED_MS);
        let home = world.settled()?;
        world.ensure_none_stale()?;

        let double_ms = world.double_ms;
        let may_lose = world.fail();
        let stays = home.is_some_and(|it| world.has_server(it) && world.majority().contains(&it));
        let is_brief = world.rng.random_bool(0.3);
        let outage_ms = if is_brief {
            world.rng.random_range(0..10_000)
        } else {
            SETTLED_MS
        };
        let absences = world.absences();
        world.run(outage_ms);
        if !is_brief && world.settled()? != home && stays {
            return Err(format!(
                "by {} ms the home has left {home:?} for nothing",
                world.now_ms
            ));
        }
        if may_lose {
            *tally.entry("stale writes").or_default() += world.excuse_stale(&absences)?;
        }
        world.heal();
        world.run(SETTLED_MS);
        // A hand-over that the failure has started may end after it.
        if may_lose && is_brief {
            world.excuse_stale(&absences)?;
        }
        world.ensure_none_stale()?;
        if world.settled()? != home && stays {
            return Err(format!(
                "by {} ms the home has left {home:?} for nothing",
                world.now_ms
            ));
        }
        if world.double_ms - double_ms > DOUBLE_MS_MAX {
            return Err(format!(
                "there were two homes for {} ms",
                world.double_ms - double_ms
            ));
        }
        *tally.entry("stayed").or_default() += u64::from(stays);
    }
    Ok(())
}

fn troubles(seed: u64, traced: bool) -> Run {
    let (mut world, mut tally) = (World::new(seed, traced), Tally::new());
    let layout = format!(
        "{} of {} are servers, {:?}, {:?}",
        world.servers(),
        world.nodes.len(),
        world.balancers[0].key,
        world.pace
    );
    world.note(|| layout);
    Run {
        verdict: unfold(&mut world, &mut tally),
        trace: world.trace.take().unwrap_or_default(),
        tally,
    }
}

#[test]
fn a_home_moves_only_when_it_must_and_only_behind_a_fence() {
    let tally = try_all(
        "a_home_moves_only_when_it_must_and_only_behind_a_fence",
        &[],
        400,
        troubles,
    );
    if crate::seeds::expects_coverage() {
        for what in ["stale writes", "stayed"] {
            assert!(tally.get(what).is_some_and(|n| *n > 0), "never {what}");
        }
    }
}

/// The first server retires, and the second is cut off at some point of the hand-over.
fn interrupted_hand_over(seed: u64, traced: bool) -> Run {
    let mut world = World::new(seed, traced);
    world.run(SETTLED_MS);
    world.nodes[0].standing = Standing::Retiring;
    let delay_ms = world.rng.random_range(0..1500);
    world.run(delay_ms);
    world.nodes[1].side = 1;
    world.run(10_000);
    world.heal();
    world.nodes[0].standing = Standing::Able;
    world.run(SETTLED_MS);
    let is_stale = world.balancers.iter().any(|it| it.stale.contains(&(1, 0)));
    Run {
        verdict: match is_stale {
            true => Err("the successor took writes without its predecessor's commits".to_owned()),
            false => Ok(()),
        },
        trace: world.trace.take().unwrap_or_default(),
        tally: Tally::new(),
    }
}

#[test]
fn a_successor_that_is_cut_off_does_not_complete_its_bid() {
    try_all(
        "a_successor_that_is_cut_off_does_not_complete_its_bid",
        &[],
        100,
        interrupted_hand_over,
    );
}
