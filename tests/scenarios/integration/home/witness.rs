//! One server in each of two sites, and a witness in a third.

use super::{HOME_MODE, await_home, await_vote_counted, others};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::{Node, NodeConfig};
use pgaa_harness::power::Machine;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::sickness::Fault;
use pgaa_harness::sites::across;
use std::thread::sleep;

const TICKETS: &str = "select string_agg(note, ',' order by id) from ticket";

fn configure(node: &Node, config: &NodeConfig) -> Result<()> {
    node.configure_agent(config)?;
    node.amend_agent(HOME_MODE)
}

fn boot_witness(cluster: &Cluster, witness: &Node) -> Result<()> {
    witness.make_witness()?;
    cluster.provision(&[witness])?;
    witness.start_agent()
}

fn await_whole(cluster: &Cluster, servers: &[&Node], witness: &Node) -> Result<()> {
    cluster
        .eventually(
            ASSEMBLY_MAX * 2,
            "the servers and the witness are a mesh",
            |it| {
                it.assembled_among(servers)?;
                for node in servers.iter().chain([&witness]) {
                    let report = node.status()?;
                    ensure!(
                        report.node.state == NodeState::Ready && report.witnesses.len() == 1,
                        "{}: {:?}",
                        node.name(),
                        report.waiting_on
                    );
                }
                Ok(())
            },
        )
        .map(drop)
}

/// Returns the home, and the other server.
fn found<'a>(cluster: &Cluster, [a, b, witness]: [&'a Node; 3]) -> Result<(&'a Node, &'a Node)> {
    [a, b, witness]
        .iter()
        .try_for_each(|node| configure(node, &cluster.config(3)))?;
    cluster.boot(&[a, b])?;
    boot_witness(cluster, witness)?;
    await_whole(cluster, &[a, b], witness)?;
    let home = await_home(cluster, &[a, b])?;
    home.application_sql("create table ticket (id serial primary key, note text); insert into ticket (note) values ('first')")?;
    Ok((home, others(&[a, b], home)[0]))
}

/// Waits until the witness knows that the home no longer commits alone.
fn await_copies(cluster: &Cluster, home: &Node) -> Result<()> {
    cluster.eventually(RECOVERY_MAX, "commits have copies", |_| {
        let report = home.status()?;
        ensure!(
            report.findings.iter().all(|it| it.code == "clock"),
            "{:?}",
            report.findings
        );
        Ok(())
    })?;
    sleep(seconds(3));
    Ok(())
}

#[test]
fn a_site_is_lost_and_the_other_writes_migrates_and_replaces_it() -> Result<()> {
    across(&[0, 1, 2, 0], || {
        play_unstarted(4, |cluster| {
            let [a, b, witness, new] = cluster.each()?;
            let (lost, survivor) = found(cluster, [a, b, witness])?;
            let doctor = String::from_utf8(survivor.ask(&["doctor"])?.stdout)?;
            ensure!(
                doctor.contains(
                    "without site0, 2 of 3 votes remain, and no commit that has returned is lost"
                ),
                "{doctor}"
            );
            lost.application_sql("insert into ticket (note) values ('last')")?;
            cluster.net.isolate(lost.name())?;
            await_home(cluster, &[survivor])?;
            survivor.application_sql("insert into ticket (note) values ('alone')")?;
            survivor.application_sql("alter table ticket add price int")?;
            let replaces = Some(lost.name().to_owned());
            configure(
                new,
                &NodeConfig {
                    replaces,
                    ..cluster.config(3)
                },
            )?;
            cluster.boot(&[new])?;
            await_whole(cluster, &[survivor, new], witness)?;
            survivor.application_sql("insert into ticket (note, price) values ('again', 1)")?;
            await_answer(cluster, &[survivor, new], TICKETS, "first,last,alone,again")
        })
    })
}

#[test]
fn the_witness_helps_to_replace_a_home_whose_disk_hangs() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes @ [a, b, _] = cluster.each()?;
        let machines = [Machine::new(a)?, Machine::new(b)?];
        let (home, other) = found(cluster, nodes)?;
        await_copies(cluster, home)?;
        home.application_sql("insert into ticket (note) values ('copied')")?;
        let machine = &machines[usize::from(home.name() == b.name())];
        Fault::HungDisk.during(cluster, machine, || {
            await_home(cluster, &[other])?;
            other
                .application_sql("insert into ticket (note) values ('next')")
                .map(drop)
        })?;
        await_answer(cluster, &[a, b], TICKETS, "first,copied,next")
    })
}

#[test]
fn a_server_that_is_behind_is_not_elected_before_it_has_caught_up() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes = cluster.each()?;
        let (home, behind) = found(cluster, nodes)?;
        cluster.net.isolate(behind.name())?;
        home.application_sql("insert into ticket (note) values ('alone')")?;
        home.kill9_agent()?;
        home.kill9_postmaster()?;
        cluster.net.heal()?;
        cluster.eventually(RECOVERY_MAX, "status names the missing server", |_| {
            behind.tells(
                "no_home",
                &format!("{} has commits that no other node has", home.name()),
            )
        })?;
        sleep(seconds(5));
        behind.refuses("insert into ticket (note) values ('wrong')", "read-only")?;

        home.start_postgres()?;
        home.start_agent()?;
        await_whole(cluster, &[home, behind], nodes[2])?;
        let home = await_home(cluster, &[home, behind])?;
        let next = others(&nodes[..2], home)[0];
        await_copies(cluster, home)?;
        home.application_sql("insert into ticket (note) values ('copied')")?;
        cluster.net.isolate(home.name())?;
        await_home(cluster, &[next])?;
        await_answer(cluster, &[next], TICKETS, "first,alone,copied")
    })
}

#[test]
fn a_witness_joins_a_running_mesh_and_leaves_it() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, witness] = cluster.each()?;
        cluster
            .nodes()
            .iter()
            .try_for_each(|node| configure(node, &cluster.config(2)))?;
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two nodes are a mesh", |it| {
            it.assembled_among(&[a, b])
        })?;
        boot_witness(cluster, witness)?;
        await_whole(cluster, &[a, b], witness)?;
        let home = await_home(cluster, &[a, b])?;
        let other = others(&[a, b], home)[0];
        await_vote_counted(cluster, witness, None)?;
        cluster.net.isolate(home.name())?;
        await_home(cluster, &[other])?;
        other.application_sql("create table ticket (id serial primary key, note text); insert into ticket (note) values ('alone')")?;
        cluster.net.heal()?;
        await_whole(cluster, &[a, b], witness)?;
        await_answer(cluster, &[a, b], TICKETS, "alone")?;

        witness.stop_agent()?;
        cluster.eventually(RECOVERY_MAX, "the missing vote shows", |_| {
            a.tells("peer_unreachable", "its vote is missing")
        })?;
        witness.start_agent()?;
        await_whole(cluster, &[a, b], witness)?;
        cluster.eventually(RECOVERY_MAX, "it may leave", |_| {
            witness.order(&["node", "leave"]).map(drop)
        })?;
        witness.order(&["wait", "--for=left", "--timeout=25s"])?;
        cluster.eventually(RECOVERY_MAX, "it is gone", |_| {
            ensure!(a.status()?.witnesses.is_empty() && b.status()?.witnesses.is_empty());
            Ok(())
        })?;
        await_home(cluster, &[a, b])?
            .application_sql("insert into ticket (note) values ('two')")?;
        await_answer(cluster, &[a, b], TICKETS, "alone,two")
    })
}

#[test]
fn one_server_and_the_witness_return_to_any_and_the_other_follows() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, witness] = cluster.each()?;
        let (home, away) = found(cluster, all)?;
        let set = |mode| home.order(&["config", "set", mode, "durability.copies=1"]);
        away.stop_postgres()?;
        set("writes.mode=any")?;
        home.application_sql("insert into ticket (note) values ('second')")?;
        ensure!(
            set("writes.mode=home").is_err(),
            "the first home needs both servers"
        );
        away.start_postgres()?;
        await_answer(cluster, &[away], "show transaction_read_only", "off")?;
        away.application_sql("insert into ticket (note) values ('third')")?;
        await_whole(cluster, &[a, b], witness)?;
        set("writes.mode=home")?;
        let notes = await_home(cluster, &[a, b])?
            .application_sql("select string_agg(note, ',' order by note) from ticket")?;
        ensure!(notes == "first,second,third", "{notes}");
        Ok(())
    })
}
