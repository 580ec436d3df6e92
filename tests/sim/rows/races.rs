//! Stories in which only the time of an own delete decides, although no survivor sees the delete conflict.

use super::world::{World, Write, id};
use pgaa_core::rows::{Reason, RowResolution, resolve_row};
use pgaa_core::verify::Key;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

fn key() -> Key {
    vec!["1".to_owned()]
}

fn write(world: &mut World, at: usize, write: Write) {
    world.now_us += 1_000;
    world.write(at, &key(), write);
}

/// These nodes apply all that they can, exchange their records, and take their turns, for many periods.
fn pass_time(world: &mut World, nodes: &[usize]) {
    for _ in 0..8 {
        while let Some((from, to)) = world
            .streams()
            .into_iter()
            .find(|(_, to)| nodes.contains(to))
        {
            world.apply(from, to);
        }
        for to in nodes {
            nodes.iter().for_each(|of| world.gossip(*of, *to));
            world.watch(*to);
        }
        world.now_us += 10_000;
    }
}

fn quiet_mesh() -> World {
    let mut world = World::new(3, 0, false);
    world.is_ordered = true;
    pass_time(&mut world, &[A, B, C]);
    world
}

fn ruling(world: &World, nodes: &[usize]) -> RowResolution {
    let seen: Vec<_> = nodes.iter().map(|at| world.seen(*at, &key())).collect();
    resolve_row(&nodes.iter().copied().map(id).collect::<Vec<_>>(), &seen)
}

/// So conflict records can't replace the reading of own deletes.
#[test]
fn the_only_node_that_would_see_the_conflict_dies() {
    let mut world = quiet_mesh();
    write(&mut world, A, Write::Put(0));
    write(&mut world, B, Write::Put(0));
    write(&mut world, A, Write::Delete);
    world.cut.extend([(B, A), (B, C)]);
    pass_time(&mut world, &[A, C]);
    world.cut.clear();
    pass_time(&mut world, &[A, C]);
    assert_eq!([A, C].map(|at| world.nodes[at].ordering.anomalies), [0, 0]);
    assert_eq!([A, C].map(|at| world.nodes[at].rows.len()), [1, 1]);
    assert_eq!(ruling(&world, &[A, C]), RowResolution::Equal);
    world.decode(A);
    assert_eq!(
        ruling(&world, &[A, C]),
        RowResolution::Goes(Reason::DeletedLater)
    );
}

/// The conflict is between the two inserts. The delete comes long after it, and meets the row that its author had.
#[test]
fn a_delete_is_remembered_while_an_older_insert_is_delayed() {
    let mut world = quiet_mesh();
    world.cut.push((B, A));
    write(&mut world, B, Write::Put(0));
    write(&mut world, A, Write::Put(0));
    pass_time(&mut world, &[A, B, C]);
    write(&mut world, A, Write::Delete);
    pass_time(&mut world, &[A, B, C]);
    world.cut.clear();
    pass_time(&mut world, &[A, B, C]);
    assert_eq!([A, B, C].map(|at| world.nodes[at].rows.len()), [1, 0, 0]);
    assert_eq!(
        ruling(&world, &[A, B, C]),
        RowResolution::Goes(Reason::DeletedLater)
    );
}
