//! The join under load, the real protocol in virtual time: against a model of PostgreSQL,
//! pglogical and the server module, with crashes, partitions and delays at every step.
//!
//! It models the relay, a source that only forwards, the schema freeze, a resumed copy, and joins while a member is down.
//! Its direct streams keep causal order only in that last case, and there no node is removed or resynchronised. It has
//! no witnesses, no replacement of a member, and no DDL in its streams.

mod absent;
mod agent;
mod copy;
mod host;
mod look;
mod member;
mod mishap;
mod parting;
mod postgres;
mod relay;
mod schema;
mod story;
mod stream;
mod verdict;
mod wire;
mod world;

use crate::seeds::{Run, expects_coverage, try_all};
use host::Joiner;
use pgaa_core::join::{JoinFailure, attempt_join};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Waker};
use story::{FAULTS_BEFORE, Story};
use world::{Event, World};

/// Seeds that failed once, kept for ever:
/// 151, a lease that ran out went to the next joiner before the slots of the first were dropped;
/// 182 and 331, an attempt that failed gave its leases back and left its slots;
/// 732, a member that had just become ready answered with an older record, and no edge was made;
/// 5424, two joiners took the same ordinal, one after the other;
/// 68, 146 and 203, a joiner kept its leases to resume its copy, and a second joiner with a lower UUID denied it its own.
const KEPT: &[u64] = &[68, 146, 151, 182, 203, 331, 732, 5424];

/// The same, of members that are synchronised anew: 4618, one whose server had crashed was taken for
/// a joiner when its lease ran out, and its slot was dropped. And seeds that fail when the drain
/// doesn't wait for the others' disks (170, 217), or the gate is left to the plan (106, 191).
const KEPT_ANEW: &[u64] = &[106, 170, 191, 217, 4618];

/// The same, of members that go: 3 and 11, a member that left waited for a node that wanted to join,
/// and that node for its lease; 108, like 68 above; 502, 714 and 919, the same wait for an interrupted join's slot.
const KEPT_PARTING: &[u64] = &[3, 11, 108, 502, 714, 919];

/// The same, of joins while a member is down: 33, a backlog that shrinks slowly; 96, the member returns with the lease of an interrupted copy.
const KEPT_ABSENCE: &[u64] = &[33, 96];

/// Faults end at this time, ms; those that come later don't strike.
const CALM_AT: u64 = FAULTS_BEFORE + 10_000;
/// Members keep the lease of an interrupted copy for so long at most, ms: the lease's 15 s, its grace of 300 s,
/// and the outage of a member.
const GRACE_WITHIN: u64 = 345_000;
/// After that, everybody must be ready within this time, ms: leases have to run out, and a node
/// that was destroyed has to be forgotten, before anybody can begin anew.
const READY_WITHIN: u64 = 180_000;
/// So long applications write on after that, ms.
const WRITES_ON: u64 = 1_500;
/// Everything must have arrived everywhere within this time after the last write, ms.
const SETTLED_WITHIN: u64 = 60_000;
/// Between two looks at whether that is so, ms.
const LOOK: u64 = 250;
/// How long a joiner rests after an attempt that failed, ms.
const REST: u64 = 1_000;

#[test]
fn nothing_is_lost_when_a_node_joins() {
    let tally = try_all("nothing_is_lost_when_a_node_joins", KEPT, 2_000, play);
    let expected = [
        "ready",
        "agents killed",
        "servers killed",
        "links cut",
        "joiners destroyed",
        "leases run out",
        "steps fenced",
        "late steps fenced",
        "answers lost",
        "slow rounds",
        "servers that lost what was not on disk",
        "schema leases during a copy",
        "freezes deferred",
        "catch-ups resumed",
        "attempts after the hand-over",
        "changes relayed",
        "changes forwarded",
        "hand-overs at the joiner's origins",
        "hand-overs at the source's positions",
    ];
    all_happened(&tally, &expected);
}

#[test]
fn nothing_is_lost_when_a_node_is_synchronised_anew() {
    let name = "nothing_is_lost_when_a_node_is_synchronised_anew";
    let tally = try_all(name, KEPT_ANEW, 1_000, |seed, traced| {
        play_story(Story::of_loss(seed), seed, traced, Play::unfold)
    });
    let expected = [
        "slots lost",
        "slots made anew",
        "emptied",
        "exported",
        "reopened",
    ];
    all_happened(&tally, &expected);
}

#[test]
fn nobody_is_emptied_when_both_sides_have_lost() {
    let name = "nobody_is_emptied_when_both_sides_have_lost";
    try_all(name, &[], 100, |seed, traced| {
        play_story(Story::of_both_sides(seed), seed, traced, Play::keep_both)
    });
}

#[test]
fn nobody_keeps_what_came_through_a_member_that_lacks_changes() {
    let name = "nobody_keeps_what_came_through_a_member_that_lacks_changes";
    try_all(name, &[], 500, |seed, traced| {
        play_story(Story::of_spoiled(seed), seed, traced, Play::unfold)
    });
}

#[test]
fn a_joiner_may_be_away_for_longer_than_its_lease() {
    let name = "a_joiner_may_be_away_for_longer_than_its_lease";
    try_all(name, &[], 500, |seed, traced| {
        play_story(Story::of_late(seed), seed, traced, Play::unfold)
    });
}

#[test]
fn nothing_is_lost_when_a_member_goes_while_a_node_joins() {
    let name = "nothing_is_lost_when_a_member_goes_while_a_node_joins";
    let tally = try_all(name, KEPT_PARTING, 1_000, |seed, traced| {
        play_story(Story::of_parting(seed), seed, traced, Play::unfold)
    });
    let expected = [
        "members left",
        "members destroyed",
        "members forgotten",
        "ready",
    ];
    all_happened(&tally, &expected);
}

#[test]
fn nothing_is_lost_when_a_node_joins_while_a_member_is_down() {
    let name = "nothing_is_lost_when_a_node_joins_while_a_member_is_down";
    let tally = try_all(name, KEPT_ABSENCE, 300, |seed, traced| {
        play_story(Story::of_absence(seed), seed, traced, Play::unfold)
    });
    let expected = [
        "ready without a member",
        "suspensions confirmed",
        "late slots",
        "routes changed",
    ];
    all_happened(&tally, &expected);
}

#[test]
fn a_node_joins_slow_members_with_one_copy() {
    try_all(
        "a_node_joins_slow_members_with_one_copy",
        &[],
        60,
        |seed, traced| {
            let story = Story {
                is_slow: true,
                joiners: vec![0],
                faults: Vec::new(),
                source_lacks_module: false,
                changes_schema: false,
                bad_calls: 0,
                write_every: 1_000,
                ..Story::of(seed)
            };
            play_story(story, seed, traced, |play| {
                play.until(READY_WITHIN * 5, "ready", World::unready)?;
                play.unfold()?;
                let copies = play.world().tally["copies"];
                (copies == 1)
                    .then_some(())
                    .ok_or(format!("{copies} copies"))
            })
        },
    );
}

/// A story that never happens tests nothing.
fn all_happened(tally: &BTreeMap<&'static str, u64>, expected: &[&str]) {
    for what in expected {
        if expects_coverage() {
            let count = tally.get(what).copied().unwrap_or(0);
            assert!(count > 0, "no run in which: {what}");
        }
    }
}

type Attempt = Pin<Box<dyn Future<Output = Result<(), JoinFailure>> + Send>>;

/// Everything of one run: the world, and the attempts that run in it.
struct Play {
    world: Arc<Mutex<World>>,
    attempts: BTreeMap<usize, (u64, Attempt)>,
}

fn play(seed: u64, traced: bool) -> Run {
    play_story(Story::of(seed), seed, traced, Play::unfold)
}

fn play_story(
    story: Story,
    seed: u64,
    traced: bool,
    unfold: impl FnOnce(&mut Play) -> Result<(), String>,
) -> Run {
    let mut world = World::new(story, seed, traced);
    let story = world.story.clone();
    world.note(|| format!("{story:#?}"));
    world.found();
    let mut play = Play {
        world: Arc::new(Mutex::new(world)),
        attempts: BTreeMap::new(),
    };
    let verdict = unfold(&mut play);
    play.attempts.clear();
    let mut world = play.world();
    let trace = world.trace.take().unwrap_or_default();
    let mut tally = std::mem::take(&mut world.tally);
    tally.insert("virtual seconds", world.now / 1_000);
    Run {
        verdict,
        trace,
        tally,
    }
}

impl Play {
    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(|dead| dead.into_inner())
    }

    fn unfold(&mut self) -> Result<(), String> {
        self.until(CALM_AT, "calm", |world| {
            let calm = world.unready().is_none() && world.struck.len() == world.story.faults.len();
            let over = world.now >= FAULTS_BEFORE;
            (!calm && !over).then(String::new)
        })?;
        self.world().rough = false;
        self.until(GRACE_WITHIN, "expired", World::in_grace)?;
        self.until(READY_WITHIN, "ready", World::unready)?;
        let begun = self.world().now;
        self.until(WRITES_ON + LOOK, "written", |world| {
            (world.now < begun + WRITES_ON).then(String::new)
        })?;
        self.world().writes = false;
        self.until(GRACE_WITHIN, "expired", World::in_grace)?;
        self.until(SETTLED_WITHIN, "settled", World::unsettled)?;
        let mut world = self.world();
        world.edges_are_sound();
        let sound = world.wrong.take().map_or(Ok(()), Err);
        sound.and_then(|()| world.compare())
    }

    /// Two nodes lack changes of one another: both serve on, with all that was written there.
    fn keep_both(&mut self) -> Result<(), String> {
        self.until(CALM_AT, "lost", |world| {
            (world.lost.len() < 2).then(|| "nobody has lost anything yet".to_owned())
        })?;
        let begun = self.world().now;
        self.until(SETTLED_WITHIN, "waited for", |world| {
            (world.now < begun + SETTLED_WITHIN / 2).then(String::new)
        })?;
        let mut world = self.world();
        let often = |what| world.tally.get(what).copied().unwrap_or(0);
        let (emptied, attempts) = (often("emptied"), often("attempts"));
        let kept = world.nodes.iter().all(|node| {
            let mut ledger = node.ledger.iter();
            ledger.all(|(key, value)| {
                let row = node.server.rows.get(key);
                row.is_some_and(|row| row.value == *value)
            })
        });
        if emptied > 0 || attempts > 0 || !kept {
            return Err(format!(
                "{emptied} emptied, {attempts} have tried; every row is where it was written: {kept}"
            ));
        }
        world.wrong.take().map_or(Ok(()), Err)
    }

    /// Plays on until nothing is missing any more.
    fn until(
        &mut self,
        within: u64,
        what: &str,
        missing: impl Fn(&World) -> Option<String>,
    ) -> Result<(), String> {
        let begun = self.world().now;
        let mut look_at = begun;
        loop {
            let now = self.world().now;
            if now >= look_at {
                look_at = now + LOOK;
                match missing(&self.world()) {
                    None => return Ok(()),
                    Some(why) if now > begun + within => {
                        return Err(format!("not {what} after {within} ms: {why}"));
                    }
                    Some(_) => {}
                }
            }
            self.one()?;
        }
    }

    fn one(&mut self) -> Result<(), String> {
        let event = {
            let mut world = self.world();
            let event = world.pop();
            event.ok_or_else(|| "nothing happens any more".to_owned())?
        };
        if let Event::Poll { node, task } = event {
            self.poll(node, task);
        } else {
            self.world().happen(event);
        }
        let world = self.world.lock().unwrap_or_else(|dead| dead.into_inner());
        self.attempts
            .retain(|node, (task, _)| world.nodes[*node].agent.task == Some(*task));
        world.wrong.clone().map_or(Ok(()), Err)
    }

    /// An attempt goes on, or begins.
    fn poll(&mut self, node: usize, task: u64) {
        if self.world().nodes[node].agent.task != Some(task) {
            return;
        }
        let world = Arc::clone(&self.world);
        let (_, running) = self.attempts.entry(node).or_insert_with(|| {
            let joiner = Joiner { world, node, task };
            let begun: Attempt = Box::pin(async move {
                let mut patience = joiner.world.lock().unwrap().nodes[node].agent.patience;
                let ended = attempt_join(&joiner, &mut patience).await;
                joiner.world.lock().unwrap().nodes[node].agent.patience = patience;
                ended
            });
            (task, begun)
        });
        let mut context = Context::from_waker(Waker::noop());
        let std::task::Poll::Ready(ended) = running.as_mut().poll(&mut context) else {
            return;
        };
        let mut world = self.world();
        world.note(|| format!("{node}: the attempt ends: {ended:?}"));
        let rest = if ended.is_ok() { 0 } else { REST };
        let until = world.now + rest;
        let agent = &mut world.nodes[node].agent;
        agent.task = None;
        agent.rests_until = until;
    }
}

impl World {
    fn happen(&mut self, event: Event) {
        match event {
            Event::Tick { node, generation } => self.tick(node, generation),
            Event::Poll { .. } => {}
            Event::Ask { call, generation } => self.take_call(call, generation),
            Event::Done { call, generation } => self.end_step(call, generation),
            Event::Answer { call } => self.answered(call),
            Event::GiveUp { call } => self.give_up(call),
            Event::Connect {
                subscriber,
                provider,
                number,
            } => self.connect(subscriber, provider, number),
            Event::Carry {
                subscriber,
                provider,
                connection,
            } => self.carry(subscriber, provider, connection),
            Event::Notice {
                subscriber,
                provider,
                connection,
            } => self.notice((subscriber, provider), connection),
            Event::Told { node, roster } => self.merge(node, &roster),
            Event::Flush { node } => self.flush(node),
            Event::Write { node } => self.load(node),
            Event::ChangeSchema => self.change_schema(),
            Event::Come { node } => self.come(node),
            Event::Break { fault } => self.break_something(fault),
            Event::Mend { broken } => self.mend(broken),
            Event::Forget { node, looks } => self.forget(node, looks),
            Event::Bury { node } => self.remove_member(node),
            Event::Leave { node } => self.leave(node),
        }
    }
}
