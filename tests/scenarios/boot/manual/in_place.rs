//! backup.md: the mesh is restored on its own machines.

use super::page::{Section, follow};
use super::{
    EXAMPLE_TIME, EXAMPLE_TOKEN, Laptop, MESH_MAX, await_no_problems, await_restorable, order,
    play_backed_up,
};
use crate::machine::Machine;
use crate::yard::Yard;
use anyhow::{Context, Result, ensure};

fn steps(laptop: &Laptop, time: &str) -> Result<[String; 6]> {
    let section = Section::of("backup", "In place")?.with(EXAMPLE_TOKEN, &laptop.new_token()?)?;
    section.with(EXAMPLE_TIME, time)?.commands()
}

fn on_all(among: &[&Machine], block: &str) -> Result<()> {
    among
        .iter()
        .try_for_each(|machine| follow(machine, block).map(drop))
}

/// The first machine restores.
fn restore(yard: &Yard, laptop: &Laptop, among: &[&Machine], time: &str) -> Result<()> {
    let [stop, found, join, start, ..] = steps(laptop, time)?;
    on_all(among, &stop)?;
    follow(among[0], &found)?;
    on_all(&among[1..], &join)?;
    on_all(among, &start)?;
    yard.await_mesh(MESH_MAX, among).map(drop)
}

#[test]
fn the_mesh_is_restored_in_place_and_the_time_corrected() -> Result<()> {
    play_backed_up(|yard, laptop| {
        let all @ [a, b, c] = yard.each()?;
        order(yard, &all, 1, "1a 1b 1c")?;
        let earlier = await_restorable(yard, a)?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")?;
        let later = await_restorable(yard, a)?;
        super::application(c, "drop table orders")?;

        restore(yard, laptop, &all, &earlier)?;
        order(yard, &all, 3, "1a 1b 1c 3a 3b 3c")?;
        await_restorable(yard, a)?;
        restore(yard, laptop, &[b, c, a], &later)?;
        order(yard, &all, 4, "1a 1b 1c 2a 2b 2c 4a 4b 4c")?;
        await_no_problems(yard, &all)
    })
}

#[test]
fn an_impossible_time_moves_nothing_and_a_restore_is_abandoned() -> Result<()> {
    play_backed_up(|yard, laptop| {
        let all @ [a, b, c] = yard.each()?;
        order(yard, &all, 1, "1a 1b 1c")?;
        let moment = await_restorable(yard, a)?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")?;
        let old = a.status()?.cluster.context("no cluster")?.id;
        let [stop, found, join, start, halt, abandon] = steps(laptop, &moment)?;
        on_all(&all, &stop)?;
        let [list] = Section::of("backup", "What can be restored")?.commands()?;
        ensure!(follow(a, &list)?.contains(&format!("of this mesh, {old}")));
        let refused = format!(
            "{:?}",
            follow(a, &found.replace(&moment, "2020-01-01 00:00:00"))
        );
        ensure!(
            refused.contains("no backup from before that time"),
            "{refused}"
        );
        a.shell("test ! -e /var/lib/pgaa/going-back.json")?;

        // The new mesh runs on two machines, and waits for the third.
        follow(a, &found)?;
        on_all(&[b, c], &join)?;
        on_all(&[a, b], &start)?;
        yard.await_answer(&[a], super::NOTES, "1a 1b 1c")?;
        on_all(&all, &halt)?;
        on_all(&all, &abandon)?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 3, "1a 1b 1c 2a 2b 2c 3a 3b 3c")?;
        ensure!(a.status()?.cluster.is_some_and(|it| it.id == old));
        await_restorable(yard, a)?;
        await_no_problems(yard, &all)
    })
}
