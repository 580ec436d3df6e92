//! The schema lease in virtual time: lossy lines, partitions, crashes, agents that restart, clocks that
//! run at different speeds, and joiners. At most one node may change the schema, no transaction commits
//! under a lost lease, nobody starts before all earlier changes have arrived, all apply them
//! in one order, and nobody starves.

mod machine;
mod oracle;

use crate::seeds::{Run, Tally, try_all};
use crate::world::{Fault, Weather, World};
use machine::{Disk, MACHINES_MAX, Machine, address, id};
use oracle::Oracle;
use pgaa_core::time::Mono;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// Seeds that have failed.
const KEPT: &[u64] = &[447, 548, 1101, 1156, 1296, 1430, 1760, 2468, 2619, 2830];

const STORY_MS: u64 = 120_000;

/// Afterwards all machines run, and the network is fine. Leases that were lost run out.
const CALM_MS: u64 = 30_000;

/// How long one that waits then takes at most, with others before it.
const SERVED_MS: u64 = 20_000;

const FINE: Weather = Weather {
    loss: 0.0,
    twice: 0.0,
    delay_ms: (1, 5),
};

fn new_world(seed: u64, traced: bool, rng: &mut SmallRng) -> World<Machine> {
    let count = rng.random_range(1..=MACHINES_MAX);
    let weather = Weather {
        loss: rng.random_range(0.0..0.2),
        twice: rng.random_range(0.0..0.2),
        delay_ms: (1, rng.random_range(2..400)),
    };
    let oracle = Oracle {
        count,
        ..Oracle::default()
    };
    let mut world = World::new(seed, oracle, weather, traced);
    for machine in 0..count {
        let disk = Disk {
            logs: vec![Vec::new(); count],
            ahead: rng.random_range(0..1_000_000),
            faster: rng.random_range(-10..=10),
            ..Disk::default()
        };
        world.add(address(machine), disk);
        world.schedule(Mono(0), Fault::Start(machine));
    }
    world
}

fn trouble(world: &mut World<Machine>, rng: &mut SmallRng) {
    let count = world.shared.count;
    let mut at = 1_000;
    loop {
        at += rng.random_range(500..15_000);
        if at >= STORY_MS {
            break;
        }
        let (one, other) = (rng.random_range(0..count), rng.random_range(0..count));
        let back = Some(rng.random_range(100..20_000));
        let fault = match rng.random_range(0..6) {
            0 => Fault::Crash(one, back),
            1 => Fault::CrashAfter(one, rng.random_range(0..8), back),
            2 => Fault::Cut(one, other),
            3 => Fault::Partition((0..count).map(|_| rng.random_bool(0.5)).collect()),
            4 | 5 => Fault::Heal,
            _ => continue,
        };
        world.schedule(Mono(at), fault);
    }
    world.schedule(Mono(STORY_MS), Fault::Heal);
    world.schedule(Mono(STORY_MS), Fault::Weather(FINE));
    for machine in 0..count {
        world.schedule(Mono(STORY_MS + 1), Fault::Start(machine));
    }
}

/// Migrations: some transactions of one machine, one after the other, while others may do the same.
fn use_it(world: &mut World<Machine>, rng: &mut SmallRng) {
    let machine = rng.random_range(0..world.shared.count);
    let takes = match rng.random_range(0..10) {
        0 => rng.random_range(1_000..12_000),
        _ => rng.random_range(1..200),
    };
    match rng.random_range(0..20) {
        0 => {
            let pause = rng.random_range(10..15_000);
            world.visit(machine, |m, turn| m.restart_agent(turn, pause));
        }
        _ => world.visit(machine, |m, turn| m.begin(turn, takes)),
    }
}

/// A joiner asks every member for its help, and gives up when one refuses.
fn join(world: &mut World<Machine>, rng: &mut SmallRng) -> bool {
    let joiner = id(99);
    let mut all = true;
    for machine in 0..world.shared.count {
        let mut admitted = false;
        world.visit(machine, |m, turn| admitted = m.admit_joiner(turn, joiner));
        all &= admitted;
        if !all {
            break;
        }
    }
    if all {
        world.shared.joining = true;
        let until = Mono(world.now.0 + rng.random_range(100..5_000));
        world.run(until);
        world.shared.joining = false;
    }
    for machine in &mut world.machines {
        if let Some(running) = &mut machine.running {
            running.joiner = None;
        }
    }
    all
}

fn play(seed: u64, traced: bool) -> Run {
    let mut rng = SmallRng::seed_from_u64(seed ^ 0x5c43);
    let mut world = new_world(seed, traced, &mut rng);
    trouble(&mut world, &mut rng);
    let mut joined = 0;
    while world.now < Mono(STORY_MS) && world.broken.is_none() {
        let next = Mono(world.now.0 + rng.random_range(1..1_500));
        world.run(next);
        match rng.random_range(0..40) {
            0 => joined += u64::from(join(&mut world, &mut rng)),
            _ => use_it(&mut world, &mut rng),
        }
    }
    let calm = Mono(world.now.0.max(STORY_MS) + CALM_MS);
    world.run(calm);
    let verdict = calm_at_last(&mut world);
    let shared = &world.shared;
    let tally = Tally::from([
        ("begun", shared.begun),
        ("committed", shared.committed),
        ("refused", shared.refused),
        ("failed at commit", shared.failed),
        ("ended because the lease was lost", shared.cut as u64),
        ("leases", shared.leases),
        ("applied in order", shared.in_order),
        ("joins", joined),
    ]);
    Run {
        verdict,
        trace: world.trace.take().unwrap_or_default(),
        tally,
    }
}

/// Every machine changes the schema at once, and each gets its turn.
fn calm_at_last(world: &mut World<Machine>) -> Result<(), String> {
    for _ in 0..3 {
        for machine in 0..world.shared.count {
            world.visit(machine, |m, turn| m.begin(turn, 300));
        }
    }
    let until = Mono(world.now.0 + SERVED_MS);
    world.run(until);
    if let Some(wrong) = world.broken.take() {
        return Err(wrong);
    }
    let waiting = |number: usize| {
        let running = world.machines[number].running.as_ref();
        running.map_or(1, Machine::waiting)
    };
    let starved: Vec<usize> = (0..world.shared.count)
        .filter(|n| waiting(*n) > 0)
        .collect();
    if !starved.is_empty() {
        return Err(format!("{starved:?} never get the lease"));
    }
    let all: usize = world.shared.changes.values().sum();
    let mut running = world.machines.iter().filter_map(|m| m.running.as_ref());
    match running.position(|machine| machine.changes() != all) {
        None => Ok(()),
        Some(machine) => Err(format!("{machine} never gets all {all} changes")),
    }
}

#[test]
fn at_most_one_node_changes_the_schema() {
    let test = "at_most_one_node_changes_the_schema";
    let tally = try_all(test, KEPT, 2_000, play);
    if std::env::var_os("SEED").is_none() {
        for what in [
            "committed",
            "refused",
            "joins",
            "applied in order",
            "ended because the lease was lost",
        ] {
            assert!(tally.get(what).is_some_and(|n| *n > 0), "never {what}");
        }
    }
}

/// All machines need the lease at once. Their links are slow and steady, so that chance breaks no tie.
fn compete(seed: u64, traced: bool) -> Run {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut world = new_world(seed, traced, &mut rng);
    let delay_ms = rng.random_range(10..300);
    let slow = Weather {
        delay_ms: (delay_ms, delay_ms + 5),
        ..FINE
    };
    world.schedule(Mono(0), Fault::Weather(slow));
    world.run(Mono(1_000));
    Run {
        verdict: calm_at_last(&mut world).and_then(|()| calm_at_last(&mut world)),
        trace: world.trace.take().unwrap_or_default(),
        tally: Tally::from([("leases", world.shared.leases)]),
    }
}

#[test]
fn competing_nodes_take_turns_over_slow_links() {
    let test = "competing_nodes_take_turns_over_slow_links";
    try_all(test, &[], 1_000, compete);
}
