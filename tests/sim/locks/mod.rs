//! Row locks that hold across nodes: clients share rows on three or five nodes, while those pause, crash and lose packets.

mod blocks;
mod client;
mod oracle;
mod server;
mod world;

use crate::seeds::{Run, expects_coverage, try_all};
use pgaa_locks::{Millis, PeerState, SILENCE_MAX_MS};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use server::ROWS;
use world::{Fault, Load, World};

/// Long enough for the nodes to return, and for the oracle to excuse nothing any more.
const QUIET_MS: Millis = 9_000;

fn play(seed: u64, traced: bool, story: fn(&mut World) -> Result<(), String>) -> Run {
    let mut world = World::new(
        StdRng::seed_from_u64(seed),
        [3, 5][seed as usize % 2],
        traced,
    );
    let verdict = story(&mut world).and_then(|()| finish(&mut world));
    world
        .tally
        .insert("overlaps during absences", world.oracle.overlaps);
    Run {
        verdict,
        trace: world.trace.unwrap_or_default(),
        tally: world.tally,
    }
}

fn require(holds: bool, problem: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| problem.to_owned())
}

/// Without faults and new transactions, all others end, and the nodes keep nothing.
fn finish(world: &mut World) -> Result<(), String> {
    (world.load, world.faults) = (None, Vec::new());
    let is_done = |world: &World| {
        world.machines.iter().all(|it| {
            let has_clients = it.clients.iter().any(|client| client.plan.is_some());
            let is_whole = it
                .locks
                .peer_states()
                .all(|(_, state)| state == PeerState::Present);
            let has_rows = it.locks.server.versions == world.machines[0].locks.server.versions;
            !has_clients
                && is_whole
                && has_rows
                && it.locks.is_idle()
                && it.locks.server.watches.is_empty()
        })
    };
    for _ in 0..80 {
        if is_done(world) {
            return Ok(());
        }
        world.run_for(1_000)?;
    }
    Err("the nodes don't come to rest".to_owned())
}

fn random_fault(world: &mut World) -> Fault {
    let nodes = world.nodes();
    let one = world.rng.random_range(nodes.clone());
    let other = (one + world.rng.random_range(1..nodes.end)) % nodes.end;
    let faults = [
        Fault::Pause(one),
        Fault::Crash(one),
        Fault::Cut(one, other),
        Fault::Isolation(one),
        Fault::Reset(one, other),
        Fault::Lag(one),
    ];
    faults[world.rng.random_range(0..faults.len())]
}

fn random_load(world: &mut World, is_ordered: bool) -> Option<Load> {
    Some(Load {
        rows: [2, 6, ROWS][world.rng.random_range(0..3)],
        is_ordered,
        writer: None,
    })
}

#[test]
fn no_two_nodes_hold_a_row_unless_one_counts_the_other_as_absent() {
    let story = |world: &mut World| {
        world.load = random_load(world, false);
        for _ in 0..5 {
            let (pause, length) = (
                world.rng.random_range(0..3_000),
                world.rng.random_range(10..6_000),
            );
            world.run_for(pause)?;
            let fault = random_fault(world);
            world.begin_fault(fault, length);
        }
        world.run_for(6_000 + QUIET_MS)
    };
    let tally = try_all("no_two_nodes_hold_a_row", &[], 1_000, |seed, traced| {
        play(seed, traced, story)
    });
    for what in ["overlaps during absences", "deadlocks", "busy rows"] {
        assert!(
            !expects_coverage() || tally.get(what) > Some(&0),
            "no {what}"
        );
    }
}

#[test]
fn lag_and_short_faults_skip_no_lock_and_invent_no_deadlock() {
    let story = |world: &mut World| {
        world.load = random_load(world, true);
        for _ in 0..4 {
            let fault = random_fault(world);
            let length = world.rng.random_range(
                10..if matches!(fault, Fault::Lag(_)) {
                    6_000
                } else {
                    1_800
                },
            );
            world.run_for(1_000)?;
            world.begin_fault(fault, length);
            world.run_for(length)?;
        }
        require(
            world.oracle.apart_at.is_empty(),
            "a node has counted another as absent",
        )?;
        require(
            !world.tally.contains_key("deadlocks"),
            "a deadlock that one server lacks",
        )
    };
    try_all("lag_and_short_faults", &[], 400, |seed, traced| {
        play(seed, traced, story)
    });
}

#[test]
fn both_sides_of_a_partition_write_again_soon() {
    let story = |world: &mut World| {
        world.load = Some(Load {
            rows: ROWS,
            is_ordered: true,
            writer: None,
        });
        world.run_for(2_000)?;
        world.begin_fault(Fault::Isolation(0), 20_000);
        world.run_for(SILENCE_MAX_MS + 500)?;
        let absent_at = world.now;
        // A client may hold its rows for three seconds.
        world.run_for(7_000)?;
        require(
            world.machines.iter().all(|it| it.committed_at > absent_at),
            "a node doesn't write",
        )
    };
    try_all("both_sides_of_a_partition", &[], 100, |seed, traced| {
        play(seed, traced, story)
    });
}

#[test]
fn the_only_writer_soon_asks_for_nothing() {
    let story = |world: &mut World| {
        let requests = |world: &World| {
            world.machines[0]
                .clients
                .iter()
                .map(|it| it.requests)
                .sum::<u64>()
        };
        world.load = Some(Load {
            rows: ROWS,
            is_ordered: true,
            writer: Some(0),
        });
        world.run_for(30_000)?;
        let before = requests(world);
        world.run_for(10_000)?;
        require(requests(world) == before, "it still asks")
    };
    try_all("the_only_writer", &[], 100, |seed, traced| {
        play(seed, traced, story)
    });
}
