//! Rows collide while applications keep writing them, so that no two readings agree.

use super::world::Write;
use super::{Story, assert_happened, held};
use crate::seeds::{Run, try_all};
use pgaa_core::verify::Key;
use std::collections::BTreeSet;

/// Each node writes in each step, and a check advances by about one call.
const STEPS_MAX: usize = 600;

/// The row that has the contested value on a node.
fn holder(story: &Story, at: usize) -> Option<Key> {
    let world = held(&story.world);
    let mut rows = world.nodes[at].rows.iter();
    rows.find(|(_, row)| super::value_of(row.content) == Some(1))
        .map(|(key, _)| key.clone())
}

/// Each node gives the value to a row of its own, which all have if they `existed`.
fn collide(story: &mut Story, existed: bool) -> Result<(), String> {
    let count = story.checkers.len();
    story.keys = (0..count).map(|at| vec![at.to_string()]).collect();
    (story.skips, story.parts) = (0.0, None);
    let mut world = held(&story.world);
    (world.late, world.slower, world.ahead_us) = (false, 50, vec![0; count]);
    drop(world);
    for value in [0, 1].into_iter().skip(usize::from(!existed)) {
        story.drain()?;
        for (at, key) in story.keys.iter().enumerate() {
            held(&story.world).now_us += 10;
            held(&story.world).write(at, key, Write::Put(value));
        }
    }
    Ok(())
}

fn play(story: &mut Story, existed: bool) -> Result<(), String> {
    collide(story, existed)?;
    let count = story.checkers.len();
    for _ in 0..STEPS_MAX {
        let holders: Vec<_> = (0..count).map(|at| holder(story, at)).collect();
        if !existed && holders.contains(&None) {
            return Err("a node has had no row with the value".to_owned());
        }
        if holders[0].is_some() && holders.iter().collect::<BTreeSet<_>>().len() == 1 {
            return story.judge();
        }
        story.drain()?;
        for (at, key) in holders.iter().enumerate() {
            held(&story.world).now_us += 10;
            key.iter()
                .for_each(|key| held(&story.world).write(at, key, Write::Put(1)));
        }
        for _ in 0..count {
            story.check();
            story.deliver();
        }
    }
    Err("the nodes still have different rows".to_owned())
}

#[test]
fn a_collision_is_settled_while_its_rows_are_being_written() {
    let tally = try_all("rows::busy", &[], 300, |seed, traced| {
        let mut story = Story::new(seed, traced, true);
        let verdict = play(&mut story, seed % 2 == 0);
        let trace = held(&story.world).trace.take().unwrap_or_default();
        Run {
            verdict,
            trace,
            tally: story.tally,
        }
    });
    assert_happened(&tally, &["losers that had changed since the decision"]);
}
