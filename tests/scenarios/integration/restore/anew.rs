//! The whole mesh's way back: a new mesh is founded from a backup, and the old one can't talk to it.

use super::backups::repository_for;
use super::{SUM, equal, now, open_shop, succeed, succeeded};
use crate::last_write::await_rows;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::cluster::{Cluster, waiting};
use pgaa_harness::command::output;
use pgaa_harness::node::{Node, NodeConfig};
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use pgaa_harness::workload::token;
use std::process::Output;

#[test]
fn the_whole_mesh_goes_back_to_a_moment_before_a_disaster() -> Result<()> {
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, c] = nodes;
        let _backups = open_shop(cluster)?;
        cluster.change_schema("create sequence ticket; create table sold (no text primary key)")?;
        sell_tickets(cluster, 3)?;
        cluster.change_schema(
            "create table tally (id int primary key, amount int not null); insert into tally values (1, 0);
             comment on column tally.amount is '@merge(add)'",
        )?;
        increment_concurrently(cluster, 3)?;
        let (before, expected) = (now(a)?, a.sql(SUM)?);

        b.application_sql("delete from tally")?;
        await_rows(cluster, &nodes, &[("tally", "")])?;
        succeed(
            a,
            &["recover-rows", "tally", "--target-time", &before, "--yes"],
        )?;
        await_rows(cluster, &nodes, &[("tally", "(1,3)")])?;
        increment_concurrently(cluster, 6)?;

        // The disaster: more than anybody would write back row by row.
        c.application_sql(
            "delete from public.orders; update public.customers set name = 'oops ' || id",
        )?;
        cluster.eventually(seconds(30), "the disaster is everywhere", |_| {
            for node in nodes {
                let rows =
                    node.sql("select count(*) from public.customers where name ~ '^oops'")?;
                ensure!(rows == "3000", "{}: {rows}", node.name());
            }
            Ok(())
        })?;
        refused_while_it_runs(a, &before)?;
        for node in [a, b] {
            node.stop_agent()?;
            node.stop_postgres()?;
        }
        fenced(a, &before)?;
        // c stays as it was, and runs on: it is the old mesh now.
        for node in [a, b] {
            renew(cluster, node)?;
        }
        let said = restored(a, &["--target-time", &before])?;
        ensure!(
            said.contains("Nothing was done") && said.contains("1. restore"),
            "{said}"
        );
        ensure!(
            !a.file("data.restored").exists(),
            "a dry run has made something"
        );
        restored(a, &["--target-time", &before, "--yes"])?;
        restored(b, &["--join", "--yes"])?;
        empty(cluster, b)?;
        ensure!(kept(a)? && kept(b)?, "the old database is gone");
        cluster.boot(&[a, b])?;
        strangers(cluster, [a, b], c)?;

        c.stop_agent()?;
        c.stop_postgres()?;
        renew(cluster, c)?;
        restored(c, &["--join", "--yes"])?;
        empty(cluster, c)?;
        cluster.boot(&[c])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.eventually(seconds(60), "all have the rows of before", |_| {
            equal(&nodes, &expected)
        })?;
        // It is a mesh like any other.
        sell_tickets(cluster, 6)?;
        increment_concurrently(cluster, 6)?;
        let known = "select count(distinct node) > 3, to_regnamespace('pgaa_restored') from pgaa.sequence_position
                      where sequence = 'public.ticket'::regclass and first is not null";
        ensure!(c.sql(known)? == "t|");
        b.application_sql("insert into public.customers (id, name) values (9000, 'after')")?;
        cluster.eventually(seconds(30), "what is written goes everywhere", |_| {
            for node in nodes {
                let rows = node.sql("select count(*) from public.customers where id = 9000")?;
                ensure!(rows == "1", "{}", node.name());
            }
            Ok(())
        })?;
        Ok(())
    })
}

/// Each node adds one to a counter before any of them commits.
fn increment_concurrently(cluster: &Cluster, total: u32) -> Result<()> {
    let all: Vec<&Node> = cluster.nodes().iter().collect();
    let sessions = all
        .iter()
        .map(|node| Session::open(node))
        .collect::<Result<Vec<_>>>()?;
    for statement in ["begin; update tally set amount = amount + 1", "commit"] {
        sessions
            .iter()
            .try_for_each(|session| session.query(statement).map(drop))?;
    }
    await_rows(cluster, &all, &[("tally", &format!("(1,{total})"))])
}

/// Each node takes a value that only a text shows.
fn sell_tickets(cluster: &Cluster, total: u32) -> Result<()> {
    for node in cluster.nodes() {
        node.application_sql("insert into sold values ('T' || nextval('ticket'))")?;
    }
    let all: Vec<&Node> = cluster.nodes().iter().collect();
    await_rows(
        cluster,
        &all,
        &[("(select count(*) from sold)", &format!("({total})"))],
    )
}

/// `cluster restore`
fn restore(node: &Node, arguments: &[&str]) -> Result<Output> {
    output(&mut node.agent_command(&[&["cluster", "restore"], arguments].concat()))
}

fn restored(node: &Node, arguments: &[&str]) -> Result<String> {
    succeeded(arguments, &restore(node, arguments)?)
}

fn refused_while_it_runs(node: &Node, before: &str) -> Result<()> {
    for arguments in [
        &["--target-time", before, "--yes"][..],
        &["--join", "--yes"],
    ] {
        let output = restore(node, arguments)?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(
            !output.status.success() && said.contains("systemctl stop"),
            "{said}"
        );
    }
    Ok(())
}

/// With the old token nodes of both meshes could pair.
fn fenced(node: &Node, before: &str) -> Result<()> {
    let output = restore(node, &["--target-time", before, "--yes"])?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(
        !output.status.success() && said.contains("belongs to the old mesh"),
        "{said}"
    );
    Ok(())
}

/// The new token, as an operator puts it on each machine.
fn renew(cluster: &Cluster, node: &Node) -> Result<()> {
    let config = NodeConfig {
        token: token(2),
        ..cluster.config(3)
    };
    node.configure_agent(&config)?;
    repository_for(&cluster.nodes()[0], &[node])
}

/// The servers of the tests aren't laid out as Debian's, whose settings lie apart: so they are made
/// and configured by hand, as before the first boot.
fn empty(cluster: &Cluster, node: &Node) -> Result<()> {
    ensure!(
        !node.data_directory().exists(),
        "the old database is in its place"
    );
    let made = node.begin_initdb()?.wait()?;
    ensure!(made.success(), "initdb: {made}");
    let config = NodeConfig {
        token: token(2),
        ..cluster.config(3)
    };
    node.configure(&config)?;
    repository_for(&cluster.nodes()[0], &[node])
}

/// Both the database and the identity were set aside.
fn kept(node: &Node) -> Result<bool> {
    let aside = |directory: std::path::PathBuf, begins: &str| -> Result<bool> {
        let names = std::fs::read_dir(directory)?;
        let mut names = names.filter_map(|entry| Some(entry.ok()?.file_name()));
        Ok(names.any(|name| name.to_string_lossy().starts_with(begins)))
    };
    Ok(aside(node.file(""), "data.before-")? && aside(node.file("state"), "before-")?)
}

/// The old mesh and the new one have nothing to say to one another.
fn strangers(cluster: &Cluster, new: [&Node; 2], old: &Node) -> Result<()> {
    cluster.eventually(seconds(30), "the new nodes wait for the third", |_| {
        for node in new {
            let report = node.status()?;
            ensure!(
                report.node.state == NodeState::Forming,
                "{}",
                report.node.state.label()
            );
            let waits = waiting(&report).join("; ");
            ensure!(waits.contains(&old.address().to_string()), "{waits}");
        }
        Ok(())
    })?;
    let seen = old.status()?;
    ensure!(
        seen.node.state == NodeState::Ready,
        "{}",
        seen.node.state.label()
    );
    for node in new {
        let rows = node.sql("select count(*) from pglogical.subscription")?;
        ensure!(rows == "0", "{} follows somebody", node.name());
    }
    let slots = old.sql(
        "select count(*) from pg_replication_slots where active and plugin = 'pglogical_output'",
    )?;
    ensure!(slots == "0", "somebody follows {}", old.name());
    Ok(())
}
