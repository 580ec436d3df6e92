//! The mesh grows and shrinks: a machine later with the same user-data, one that leaves, one that
//! is destroyed.

use super::{is_sound, make_table, visit};
use crate::machine::Machine;
use crate::seconds;
use crate::yard::{Yard, play, play_with, user_data};
use anyhow::{Context, Result, ensure};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::state::NodeState;
use std::cell::Cell;

#[test]
fn a_fourth_machine_joins_one_leaves_one_is_destroyed() -> Result<()> {
    play(3, |yard| {
        yard.switch_on()?;
        let founders: Vec<&Machine> = yard.machines().iter().collect();
        yard.await_mesh(seconds(120), &founders)?;
        make_table(yard, &founders)?;
        visit(yard, &founders, "founders")?;

        yard.add()?;
        let [a, b, c, d] = yard.each()?;
        a.run("pgaa-agent", &["config", "set", "cluster.wanted_nodes=4"])?;
        d.switch_on()?;
        yard.await_mesh(seconds(120), &[a, b, c, d])?;
        a.run("pgaa-agent", &["config", "unset", "cluster.wanted_nodes"])?;
        yard.await_answer(&[d], "select count(*) from visit", "3")?;
        visit(yard, &[a, b, c, d], "with the fourth")?;

        // The machine stays on, with its database; it is no part of the mesh any more.
        b.run("pgaa-agent", &["node", "leave"])?;
        b.run("pgaa-agent", &["wait", "--for=left", "--timeout=25s"])?;
        yard.await_mesh(seconds(60), &[a, c, d])?;
        visit(yard, &[a, c, d], "without the one that left")?;
        ensure!(b.sql("select count(*) from visit")? == "7");
        is_sound(b)?;

        c.cut_power()?;
        yard.eventually(seconds(60), "the destroyed machine is out of reach", || {
            let report = a.status()?;
            let lost = report.members.iter().find(|member| member.name == "c");
            ensure!(
                lost.is_some_and(|member| member.reach != Reach::Up),
                "{lost:?}"
            );
            Ok(())
        })?;
        visit(yard, &[a, d], "without the destroyed one")?;
        // It is refused until every voter has noticed the failure.
        yard.eventually(seconds(30), "the dead node is removed", || {
            a.run("pgaa-agent", &["node", "remove", "c"]).map(drop)
        })?;
        yard.await_mesh(seconds(60), &[a, d])?;
        visit(yard, &[a, d], "after forgetting it")?;
        yard.await_answer(&[a, d], "select count(*) from visit", "14")?;
        ensure!(a.status()?.node.state == NodeState::Ready);
        let slots = "select count(*) from pg_replication_slots where plugin = 'pglogical_output'";
        yard.await_answer(&[a, d], slots, "1").map(drop)
    })
}

#[test]
fn a_machine_with_the_same_user_data_replaces_a_destroyed_home() -> Result<()> {
    let settings = "      replace_after_s = 15\n      [writes]\n      mode = \"home\"\n";
    let user_data = user_data()?;
    // Behind the last key of [cluster].
    let (cluster, rest) = user_data
        .split_once("      [postgres]")
        .context("no [postgres]")?;
    play_with(
        3,
        format!("{cluster}{settings}      [postgres]{rest}"),
        |yard| {
            yard.switch_on()?;
            let founders: Vec<&Machine> = yard.machines().iter().collect();
            yard.await_mesh(seconds(120), &founders)?;
            let home = await_home(yard, &founders)?;
            make_table(
                yard,
                &founders
                    .iter()
                    .cycle()
                    .skip(home)
                    .take(3)
                    .copied()
                    .collect::<Vec<_>>(),
            )?;
            founders[home].application_sql("insert into visit values ('before')")?;
            yard.await_answer(&founders, "select who from visit", "before")?;
            founders[home].cut_power()?;

            yard.add()?;
            let mut members: Vec<&Machine> = yard.machines().iter().collect();
            members.remove(home);
            members[2].switch_on()?;
            yard.await_mesh(seconds(180), &members)?;
            members[2].run("pgaa-agent", &["home", "move", members[2].name()])?;
            members[2].application_sql("insert into visit values ('after')")?;
            // systemd drains the server, which hands the lease over.
            members[2].run("systemctl", &["restart", "postgresql"])?;
            let home = await_home(yard, &members)?;
            ensure!(home != 2, "the restart has not moved the home");
            members[home].application_sql("insert into visit values ('restarted')")?;
            let visits = "select string_agg(who, ' ' order by at) from visit";
            yard.await_answer(&members, visits, "before after restarted")
                .map(drop)
        },
    )
}

/// The place of the one machine that takes writes.
fn await_home(yard: &Yard, among: &[&Machine]) -> Result<usize> {
    let home = Cell::new(0);
    yard.eventually(seconds(30), "one machine takes writes", || {
        let writes = |place: &usize| {
            among[*place]
                .sql("show transaction_read_only")
                .is_ok_and(|it| it == "off")
        };
        let homes: Vec<usize> = (0..among.len()).filter(writes).collect();
        ensure!(homes.len() == 1, "{homes:?}");
        home.set(homes[0]);
        Ok(())
    })?;
    Ok(home.get())
}
