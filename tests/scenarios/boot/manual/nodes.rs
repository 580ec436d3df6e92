//! nodes.md

use super::page::{Section, follow};
use super::{MESH_MAX, NOTES, await_no_problems, await_restorable, backups, order, play_backed_up};
use crate::image::MAJOR;
use crate::machine::Machine;
use crate::seconds;
use crate::yard::Yard;
use anyhow::{Context, Result, ensure};
use pgaa_core::cluster::state::NodeState;

/// The token that a member creates.
pub(super) fn create_token(member: &Machine) -> Result<String> {
    let [create, _] = Section::of("nodes", "Add a node")?.commands()?;
    let printed = follow(member, &create)?;
    let token = printed
        .split_whitespace()
        .find(|word| word.starts_with("pgaa1."));
    token.map(str::to_owned).context(printed)
}

pub(super) fn with_token(user_data: &str, token: &str) -> String {
    let replaced = user_data.lines().map(|line| {
        if line.trim().starts_with("pgaa1.") {
            format!("      {token}\n")
        } else {
            format!("{line}\n")
        }
    });
    replaced.collect()
}

fn await_ready(yard: &Yard, machine: &Machine) -> Result<()> {
    let [_, wait] = Section::of("nodes", "Add a node")?.commands()?;
    yard.eventually(seconds(120), "the agent answers", || {
        machine.status().map(drop)
    })?;
    follow(machine, &wait).map(drop)
}

#[test]
fn a_node_is_added_leaves_starts_over_and_is_removed() -> Result<()> {
    play_backed_up(|yard, laptop| {
        order(yard, &yard.each::<3>()?, 1, "1a 1b 1c")?;
        yard.add_with(&with_token(
            &laptop.read("user-data")?,
            &create_token(&yard.machines()[0])?,
        ))?;
        let all @ [a, b, c, d] = yard.each()?;
        d.switch_on()?;
        await_ready(yard, d)?;
        order(yard, &[d], 2, "1a 1b 1c 2d")?;

        let [leave, remove] = Section::of("nodes", "Remove a node")?
            .with("db2", "d")?
            .commands()?;
        follow(d, &leave)?;
        yard.await_mesh(MESH_MAX, &[a, b, c])?;
        order(yard, &[a, b, c], 3, "1a 1b 1c 2d 3a 3b 3c")?;
        let section = Section::of("nodes", "Start a machine over")?;
        let [start_over] = section
            .with("17 main", &format!("{MAJOR} main"))?
            .commands()?;
        d.shell(&format!("echo {} >/etc/pgaa/token", create_token(a)?))?;
        follow(
            d,
            start_over
                .strip_suffix("reboot\n")
                .context("it doesn't end with a reboot")?,
        )?;
        d.reboot()?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &[d], 4, "1a 1b 1c 2d 3a 3b 3c 4d")?;
        yard.await_answer(&all, NOTES, "1a 1b 1c 2d 3a 3b 3c 4d")?;

        d.cut_power()?;
        // It is refused until every voter has noticed the failure.
        yard.eventually(seconds(90), "the dead node is removed", || {
            follow(a, &remove).map(drop)
        })?;
        yard.await_mesh(MESH_MAX, &[a, b, c]).map(drop)
    })
}

#[test]
fn the_owner_of_the_backups_loses_its_data_directory_and_another_node_is_replaced() -> Result<()> {
    play_backed_up(|yard, laptop| {
        let all = yard.each::<3>()?;
        order(yard, &all, 1, "1a 1b 1c")?;
        let name = backups(all[0])?
            .owners
            .first()
            .context("no owner")?
            .name
            .clone();
        let place = all
            .iter()
            .position(|it| it.name() == name)
            .context("no such machine")?;
        let owner = all[place];
        owner.shell(&format!(
            "systemctl stop postgresql@{MAJOR}-main; rm -r /var/lib/postgresql/{MAJOR}/main/*"
        ))?;
        owner.reboot()?;
        yard.eventually(MESH_MAX, "the node is quarantined", || {
            let node = owner.status()?.node;
            ensure!(
                node.state == NodeState::Quarantined && !node.gate_open,
                "{node:?}"
            );
            Ok(())
        })?;
        let [reinit] = Section::of("nodes", "A node has lost its data directory")?
            .with("db2", &name)?
            .commands()?;
        follow(owner, &reinit)?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")?;
        await_restorable(yard, owner)?;
        await_no_problems(yard, &all)?;

        let dead = (place + 1) % 3;
        let replaces = Section::of("nodes", "Replace a dead node")?
            .with("db2", all[dead].name())?
            .toml()?;
        let user_data = with_token(&laptop.read("user-data")?, &create_token(owner)?);
        let new = yard.replace(dead, &user_data)?;
        new.write("etc/pgaa/agent.d/replaces.toml", &replaces)?;
        new.switch_on()?;
        let all = yard.each::<3>()?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 3, "1a 1b 1c 2a 2b 2c 3a 3b 3c")
    })
}

#[test]
fn a_node_with_damaged_pages_is_copied_again() -> Result<()> {
    play_backed_up(|yard, _| {
        let all @ [_, damaged, _] = yard.each::<3>()?;
        order(yard, &all, 1, "1a 1b 1c")?;
        let file = damaged.sql("select current_setting('data_directory') || '/' || pg_relation_filepath('public.orders')")?;
        let unit = format!("postgresql@{MAJOR}-main");
        damaged.shell(&format!("systemctl stop {unit}; echo damage | dd of={file} bs=1 seek=4096 conv=notrunc; systemctl start {unit}"))?;
        yard.await_mesh(MESH_MAX, &all)?;
        let shows = |code: &str| {
            damaged
                .status()?
                .findings
                .iter()
                .any(|it| it.code == code)
                .then_some(())
                .context("not yet")
        };
        ensure!(
            damaged
                .sql("table public.orders")
                .is_err_and(|it| format!("{it:#}").contains("invalid page in block"))
        );
        yard.eventually(MESH_MAX, "status shows the damage", || {
            shows("pages_damaged")
        })?;
        let [reinit] = Section::of("nodes", "A node has damaged pages")?
            .with("db2", damaged.name())?
            .commands()?;
        follow(damaged, &reinit)?;
        yard.eventually(MESH_MAX, "it has exported its data", || shows("exported"))?;
        yard.await_mesh(MESH_MAX, &all)?;
        order(yard, &all, 2, "1a 1b 1c 2a 2b 2c")?;
        ensure!(shows("pages_damaged").is_err());
        Ok(())
    })
}
