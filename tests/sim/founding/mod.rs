//! The founding protocol under every misfortune there is: at most one founding, always, and
//! exactly one once the misfortunes end.

mod node;
mod scenario;

use crate::seeds::{Run, Tally, try_all};
use crate::world::{Fault, Program, World};
use node::{Message, Node};
use pgaa_core::founding::{DataHeld, FoundingStage, Request};
use pgaa_core::ids::{ClusterId, NodeId};
use pgaa_core::time::Mono;
use scenario::{Kind, Story};
use std::collections::BTreeSet;

/// Seeds that failed once, kept for ever:
/// 261, a founder destroyed before it had let anyone in left its members without a word;
/// 978, a node whose only seed is itself never heard of the founding;
/// 1187, a node that knew the cluster of a destroyed founder waited for it without a word;
/// 8470, a promise was dropped when its candidate became a member, and given again after a crash.
const KEPT: &[u64] = &[261, 978, 1187, 8470];

/// The same for contests.
const KEPT_CONTESTS: &[u64] = &[];

/// How long after the last fault everybody must know where they belong.
const SETTLED_WITHIN_MS: u64 = 120_000;

#[test]
fn at_most_one_founding_whatever_happens() {
    let tally = try_all(
        "at_most_one_founding_whatever_happens",
        KEPT,
        2_000,
        |seed, traced| play(Story::of(seed), traced),
    );
    for what in [
        "founded",
        "withdrawn",
        "released",
        "refused",
        "crashed",
        "waited",
        "quarantined",
        "late decrees",
    ] {
        if crate::seeds::expects_coverage() {
            assert!(
                tally.get(what).is_some_and(|n| *n > 0),
                "no run in which somebody {what}"
            );
        }
    }
}

#[test]
fn contested_promises_never_found_twice() {
    let play = |seed, traced| play(Story::contested(seed), traced);
    let tally = try_all(
        "contested_promises_never_found_twice",
        KEPT_CONTESTS,
        2_000,
        play,
    );
    if crate::seeds::expects_coverage() {
        let often = |what| tally.get(what).copied().unwrap_or_default();
        assert!(
            4 * often("withdrawn") > often("founded"),
            "hardly any contest: {tally:?}"
        );
    }
}

fn play(story: Story, traced: bool) -> Run {
    let mut world = story.world(traced);
    if let Some(trace) = &mut world.trace {
        trace.push(format!("{story:#?}"));
    }
    let verdict = unfold(&story, &mut world);
    let tally = tally(&story, &world);
    if let Some(trace) = &mut world.trace {
        for machine in &world.machines {
            if let Some(node) = &machine.running {
                trace.push(format!(
                    "{} {}: {:?}, waiting {:#?}",
                    machine.address,
                    machine.disk.setup.node,
                    node.founding.stage(world.now),
                    node.founding.waiting_on(world.now)
                ));
            }
        }
    }
    Run {
        verdict,
        trace: world.trace.take().unwrap_or_default(),
        tally,
    }
}

fn tally(story: &Story, world: &World<Node>) -> Tally {
    let ledger = &world.shared;
    let standings = || world.machines.iter().filter_map(|m| m.running.as_ref());
    let quarantined = standings().filter(|n| {
        matches!(
            n.founding.stage(world.now),
            FoundingStage::Quarantined { .. }
        )
    });
    let generations: u64 = world
        .machines
        .iter()
        .map(|m| m.disk.generation.max(1) - 1)
        .sum();
    Tally::from([
        ("founded", ledger.minted.len() as u64),
        ("withdrawn", ledger.withdrawals),
        ("released", ledger.releases),
        ("refused", ledger.refusals),
        ("promised", ledger.promises),
        ("crashed", generations),
        ("quarantined", quarantined.count() as u64),
        ("late decrees", ledger.late_decrees),
        (
            "waited",
            u64::from(ledger.minted.is_empty() && story.kind != Kind::Foreign),
        ),
    ])
}

fn unfold(story: &Story, world: &mut World<Node>) -> Result<(), String> {
    if let Some((machine, at)) = story.destroyed {
        world.run(at);
        destroy(world, machine);
    }
    world.run(story.quiet_at);
    settle(story, world)?;
    if story.calm && matches!(story.kind, Kind::Foreign | Kind::TwoForeign) {
        let minted = &world.shared.minted;
        return minted
            .is_empty()
            .then_some(())
            .ok_or("founded beside a member".to_owned());
    }
    if story.kind == Kind::Destroyed && !anyone_belongs(world) {
        release_what_the_dead_hold(world);
        // With fixed addresses the machine would have to be replaced first.
        if !story.fixed && alive(world) >= usize::from(story.setups[0].expect) {
            world.run(Mono(world.now.0 + 1));
            settle_as(world, all_belong)?;
            return late_decrees_change_nothing(world);
        }
    }
    Ok(())
}

fn destroy(world: &mut World<Node>, machine: usize) {
    world.shared.destroyed.insert(machine);
    world.schedule(world.now, Fault::Destroy(machine));
}

fn alive(world: &World<Node>) -> usize {
    world
        .machines
        .iter()
        .filter(|m| m.running.is_some())
        .count()
}

/// Lets time pass until the story has the end it must have.
fn settle(story: &Story, world: &mut World<Node>) -> Result<(), String> {
    match story.kind {
        Kind::Plain => settle_as(world, |w| exactly_one(w).and_then(|()| all_belong(w))),
        Kind::TwoWithData if story.fixed => {
            world.run(Mono(story.quiet_at.0 + 30_000));
            settle_as(world, |w| {
                nobody_founds(w).and_then(|()| all_say(w, "data"))
            })
        }
        Kind::TwoWithData => settle_as(world, |w| {
            if w.shared.minted.is_empty() {
                all_say(w, "data")
            } else {
                all_belong(w)
            }
        }),
        Kind::Foreign | Kind::TwoForeign => settle_as(world, all_belong),
        Kind::Destroyed => settle_as(world, |w| {
            if anyone_belongs(w) {
                all_belong(w)
            } else {
                all_explain(w)
            }
        }),
    }
}

fn settle_as(
    world: &mut World<Node>,
    hoped: impl Fn(&World<Node>) -> Result<(), String>,
) -> Result<(), String> {
    let deadline = world.now.0 + SETTLED_WITHIN_MS;
    loop {
        if let Some(broken) = &world.broken {
            return Err(broken.clone());
        }
        match hoped(world) {
            Ok(()) => return Ok(()),
            Err(wrong) if world.now.0 >= deadline => return Err(wrong),
            Err(_) => world.run(Mono(world.now.0 + 1_000)),
        }
    }
}

fn nodes(world: &World<Node>) -> impl Iterator<Item = (usize, &Node)> {
    let machines = world.machines.iter().enumerate();
    machines.filter_map(|(i, m)| m.running.as_ref().map(|node| (i, node)))
}

fn exactly_one(world: &World<Node>) -> Result<(), String> {
    match world.shared.minted.len() {
        1 => Ok(()),
        n => Err(format!("{n} foundings")),
    }
}

fn nobody_founds(world: &World<Node>) -> Result<(), String> {
    let minted = &world.shared.minted;
    minted
        .is_empty()
        .then_some(())
        .ok_or_else(|| format!("{minted:?} with two data sets"))
}

/// Is anyone who lives a member, who could let the others in?
fn anyone_belongs(world: &World<Node>) -> bool {
    nodes(world).any(|(i, _)| world.machines[i].disk.member.is_some())
}

/// Everyone is a member of a cluster, or set apart for a reason that calls for it.
fn all_belong(world: &World<Node>) -> Result<(), String> {
    let clusters: BTreeSet<ClusterId> = world
        .machines
        .iter()
        .filter_map(|m| m.disk.member)
        .collect();
    for (i, node) in nodes(world) {
        let disk = &world.machines[i].disk;
        let standing = node.founding.stage(world.now);
        let fits = match &standing {
            FoundingStage::Founder(_) | FoundingStage::Decreed(_) => disk.member.is_some(),
            FoundingStage::Member(_) => true,
            FoundingStage::Quarantined { reason } => {
                let named = clusters
                    .iter()
                    .filter(|c| reason.contains(&c.to_string()))
                    .count();
                let stray_rows = disk.setup.data == DataHeld::Rows && named == 1;
                stray_rows || named >= 2
            }
            FoundingStage::Discovering
            | FoundingStage::Forming
            | FoundingStage::Candidate { .. }
            | FoundingStage::Promised { .. }
            | FoundingStage::ClusterFound { .. } => false,
        };
        if !fits {
            return Err(format!(
                "{i} is {standing:?}: {:?}",
                node.founding.waiting_on(world.now)
            ));
        }
    }
    Ok(())
}

fn all_say(world: &World<Node>, kind: &str) -> Result<(), String> {
    for (i, node) in nodes(world) {
        let waiting = node.founding.waiting_on(world.now);
        if !waiting.iter().any(|w| w.kind == kind) {
            return Err(format!("{i} says nothing of {kind}: {waiting:?}"));
        }
    }
    Ok(())
}

/// Everyone says what they wait for, and who is promised to a dead candidate says the command.
fn all_explain(world: &World<Node>) -> Result<(), String> {
    for (i, node) in nodes(world) {
        let waiting = node.founding.waiting_on(world.now);
        if waiting.is_empty() {
            return Err(format!("{i} says nothing"));
        }
        let dead: BTreeSet<NodeId> = world
            .shared
            .destroyed
            .iter()
            .map(|m| world.machines[*m].disk.setup.node)
            .collect();
        let durable = node.founding.durable();
        let promised = durable.promise.as_ref().map(|promise| promise.candidate);
        let decreed = durable.decree.as_ref().map(|decree| decree.founder);
        let Some(gone) = promised.or(decreed).filter(|n| dead.contains(n)) else {
            continue;
        };
        let command = format!("bootstrap vote release {gone}");
        if !waiting.iter().any(|w| w.text.contains(&command)) {
            return Err(format!("{i} doesn't say {command:?}: {waiting:?}"));
        }
    }
    Ok(())
}

/// What a founder had decreed before it was destroyed arrives after all, at nodes that have founded
/// without it since.
fn late_decrees_change_nothing(world: &mut World<Node>) -> Result<(), String> {
    for founder in world.shared.destroyed.clone() {
        let disk = world.machines[founder].disk.clone();
        let Some(decree) = disk.durable.decree else {
            continue;
        };
        let from = world.machines[founder].address;
        for machine in 0..world.machines.len() {
            let message = Message::late(disk.setup.node, Request::Decree(decree.clone()));
            world.visit(machine, |node, turn| node.receive(turn, from, message));
        }
        world.shared.late_decrees += 1;
    }
    settle_as(world, all_belong)
}

/// The operator does as the messages say: releases, and restarts the agents.
fn release_what_the_dead_hold(world: &mut World<Node>) {
    for machine in 0..world.machines.len() {
        world.visit(machine, |node, turn| node.release(turn, machine));
    }
    for machine in 0..world.machines.len() {
        world.schedule(world.now, Fault::Crash(machine, Some(0)));
    }
}
