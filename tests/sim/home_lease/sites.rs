//! A home for each site, with automatic and manual failover.

use super::machine::id;
use super::{FAULTS, SETTLED_MS, Story, TICK_MS};
use crate::seeds::{Run, try_all};
use pgaa_core::failover::home_lease::{SiteId, force_election, move_home};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::rc::Rc;

/// Each machine's site. The site 9 has the witness.
const LAYOUTS: [&[u64]; 7] = [
    &[0, 1],
    &[0, 1, 9],
    &[0, 1, 9],
    &[0, 0, 1],
    &[0, 0, 1, 1],
    &[0, 1, 2],
    &[0, 0, 1, 1, 9],
];

/// The home with a site's number prefers that site.
fn sites(seed: u64, layout: &[u64], is_manual: bool) -> Story {
    let machines = layout.iter().map(|it| (*it, *it == 9)).collect();
    let homes = (0..3).filter(|it| layout.contains(it));
    let homes = homes.map(|it| Some(SiteId(it))).collect();
    let mut story = Story::with_layout(SmallRng::seed_from_u64(seed), machines, homes);
    story.relays = seed % 3 == 1;
    let machines = story.world.machines.iter();
    machines.for_each(|it| it.is_manual.set(is_manual));
    story
}

impl Story {
    fn cut_off(&self, site: u64) {
        let (machines, all) = (&self.world.machines, 0..self.count());
        let pairs = all.clone().flat_map(|a| all.clone().map(move |b| (a, b)));
        let crosses =
            |(a, b): &(usize, usize)| (machines[*a].site == site) != (machines[*b].site == site);
        self.world.cuts.borrow_mut().extend(pairs.filter(crosses));
    }

    /// The site in which each home takes writes.
    fn places(&self) -> Vec<Option<u64>> {
        let place = |home| Some(self.world.machines[*self.writers(home).first()?].site);
        (0..self.homes.len()).map(place).collect()
    }

    fn play_sites(&mut self) -> Result<(), String> {
        let world = Rc::clone(&self.world);
        for _ in 0..FAULTS {
            let pause = [20, 300, 2_500, 9_000][self.random(4)];
            self.run(self.random(pause) as u64)?;
            let machine = &world.machines[self.random(self.count())];
            match self.random(10) {
                0 => {
                    self.note(&format!("site {} is cut off", machine.site));
                    self.cut_off(machine.site);
                }
                // The setting, or the roster that gives its default, reaches each machine at another time.
                1 => {
                    self.note("a machine changes site_failover");
                    machine.is_manual.set(!machine.is_manual.get());
                }
                2 | 3 => self.heal(),
                _ => self.fault(),
            }
        }
        self.heal();
        self.run(SETTLED_MS * 2)?;
        for home in 0..self.homes.len() {
            let Some(&writer) = self.writers(home).first() else {
                return Err(format!("the home {home} takes no writes"));
            };
            let is_pinned = world.machines[writer].stored[home].borrow().0.is_pinned;
            if world.machines[writer].site != home as u64 && !is_pinned {
                return Err(format!("the home {home} has stayed on {writer}"));
            }
        }
        Ok(())
    }
}

#[test]
fn a_sites_roles_never_have_two_writers_and_return_with_all_acknowledged_commits() {
    let name = "a_sites_roles_never_have_two_writers_and_return_with_all_acknowledged_commits";
    let tally = try_all(name, &[370, 774], 1000, |seed, _| {
        let layout = LAYOUTS[seed as usize % LAYOUTS.len()];
        let mut story = sites(seed, layout, seed % 2 == 0);
        let verdict = story.play_sites();
        story.world.executor.kill(|_| true);
        Run {
            verdict,
            trace: story.trace,
            tally: story.tally,
        }
    });
    assert!(tally["homes"] > 3 && tally["commits without a copy"] > 0);
}

#[test]
fn a_site_that_is_cut_off_fails_over_or_keeps_writing() -> Result<(), String> {
    for seed in 0..10 {
        for (layout, is_manual, during) in [
            (&[0, 1, 9][..], false, Some(1)),
            (&[0, 1, 9], true, Some(0)),
            (&[0, 1], true, Some(0)),
            (&[0, 0, 1, 1], true, Some(0)),
            (&[0, 1], false, None),
        ] {
            let mut story = sites(seed, layout, is_manual);
            story.run(20_000)?;
            story.cut_off(0);
            for _ in 0..15_000 / TICK_MS {
                story.run(TICK_MS)?;
                assert!(during.is_none() || story.places()[1] == Some(1));
                assert!(!is_manual || story.places()[0] == Some(0));
            }
            assert_eq!(story.places()[0], during, "{:?}", story.trace);
            story.heal();
            story.run(15_000)?;
            assert_eq!(story.places(), [Some(0), Some(1)], "{:?}", story.trace);
            story.world.executor.kill(|_| true);
        }
    }
    Ok(())
}

#[test]
fn a_manual_home_moves_only_on_purpose_and_outlasts_its_predecessor() -> Result<(), String> {
    for seed in 0..10 {
        let mut story = sites(seed, &[0, 1], true);
        let world = Rc::clone(&story.world);
        let switch_off = |story: &Story| {
            world.stop_agent(0, false);
            story.cut_power(0);
        };
        story.run(20_000)?;
        move_home(&world.host(0, 0).ok_or("no agent")?, id(1));
        story.run(2_000)?;
        switch_off(&story);
        story.run(30_000)?;
        assert_eq!(story.places(), [Some(1), Some(1)]);
        story.heal();
        story.run(20_000)?;
        assert_eq!(story.places()[0], Some(1), "the operator has chosen it");
        move_home(&world.host(1, 0).ok_or("no agent")?, id(0));
        story.run(5_000)?;

        switch_off(&story);
        story.run(30_000)?;
        assert_eq!(story.places(), [None, Some(1)]);
        story.homes[0].acknowledged.fill(0);
        force_election(&world.host(1, 0).ok_or("no agent")?, true);
        story.run(3_000)?;
        assert_eq!(story.places(), [Some(1), Some(1)]);
        story.heal();
        story.run(20_000)?;
        assert_eq!(story.places(), [Some(0), Some(1)], "{:?}", story.trace);
        world.executor.kill(|_| true);
    }
    Ok(())
}

#[test]
fn a_manual_home_moves_to_another_server_of_its_site() -> Result<(), String> {
    for layout in [&[0, 0, 1][..], &[0, 0, 1, 1]] {
        let mut story = sites(1, layout, true);
        story.run(20_000)?;
        let dead = story.writers(0)[0];
        story.world.stop_agent(dead, false);
        story.cut_power(dead);
        story.run(10_000)?;
        assert_eq!(story.writers(0), [1 - dead]);
        story.world.executor.kill(|_| true);
    }
    Ok(())
}

#[test]
fn the_agent_and_the_module_number_a_site_alike() {
    let number = super::lease::site_number("São Paulo".as_bytes());
    assert_eq!(SiteId::of("São Paulo").0, number);
    assert_ne!(number, super::lease::MESH);
}

/// The home never learns of the joins, because its agent is down. In the second story the machine 1 goes on renewing its lease.
#[test]
fn a_join_makes_no_second_writer() -> Result<(), String> {
    for seed in 0..10 {
        for (layout, is_manual, loyal) in [(&[0, 1, 9, 0][..], true, 0), (&[0; 5], false, 1)] {
            let mut story = sites(seed, layout, is_manual);
            let world = Rc::clone(&story.world);
            story.relays = true;
            let joiners = 3..layout.len();
            joiners.clone().for_each(|it| world.stop_agent(it, false));
            world.machines.iter().for_each(|it| it.known.set(3));
            story.run(20_000)?;
            assert_eq!(story.writers(0), [0]);
            let others = loyal + 1..layout.len();
            world
                .cuts
                .borrow_mut()
                .extend(others.flat_map(|it| [(0, it), (it, 0)]));
            world.stop_agent(0, false);
            world.machines[1..]
                .iter()
                .for_each(|it| it.known.set(layout.len()));
            joiners.for_each(|it| world.start_agent(it));
            story.run(30_000)?;
            assert_eq!(story.writers(0), [0]);

            // A home that knows them counts them, and they can replace it.
            world.machines[0].known.set(layout.len());
            story.heal();
            story.run(20_000)?;
            for lost in 0..=loyal {
                world.stop_agent(lost, false);
                story.cut_power(lost);
            }
            story.homes[0].acknowledged.fill(0);
            story.run(30_000)?;
            assert_eq!(story.places()[0], Some(0), "{:?}", story.trace);
            story.world.executor.kill(|_| true);
        }
    }
    Ok(())
}
