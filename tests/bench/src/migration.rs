//! What a migration costs an application on a mesh, and temporary tables: the same statements on one of three nodes
//! and on a server of its own, in turn. All servers share the processors of one machine. Everything is measured twice: with
//! `fsync = on`, as servers run, and with `fsync = off`, where no wait for the disk hides a cost.

use crate::rates::{TABLE, USES};
use crate::{NEVER, median, number_or, report, script};
use anyhow::{Context, Result};
use pgaa_base::clock::Clocks;
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::scenario::play_unstarted;
use std::fmt::Write;

/// Rounds of each; the middle one counts.
const ROUNDS: usize = 5;

/// Tables in a round, with five statements each, unless `TABLES` is set.
const TABLES: u32 = 60;

/// The uses that are compared with one server.
const USES_ALONE: usize = 400;

/// Measures and reports.
pub fn measure() -> Result<()> {
    ["on", "off"].into_iter().try_for_each(measure_with)
}

fn measure_with(fsync: &str) -> Result<()> {
    play_unstarted(4, |cluster| {
        println!("fsync = {fsync}");
        for node in cluster.nodes() {
            node.amend("postgresql.conf", &format!("fsync = {fsync}\n"))?;
        }
        let (alone, nodes) = cluster.nodes().split_last().context("no nodes")?;
        let nodes: Vec<&Node> = nodes.iter().collect();
        for node in &nodes {
            node.configure_agent(&cluster.config(nodes.len()))?;
        }
        cluster.boot(&nodes)?;
        script::start_server(alone)?;
        cluster.eventually(NEVER, "all servers answer", |c| {
            alone.sql_in("postgres", "select 1")?;
            c.assembled_among(&nodes)
        })?;
        alone.sql_in("postgres", "create role app login")?;
        alone.sql_in("postgres", &format!("create database {DATABASE} owner app"))?;
        let caught_up = || cluster.await_schema_on(nodes[0], &nodes);
        let servers = Servers {
            member: nodes[0],
            alone,
            caught_up: &caught_up,
        };
        let tables = number_or("TABLES", TABLES)?;
        let several = format!(
            "{} schema statements, on 3 nodes / on one server",
            5 * tables
        );
        compare(&several, "3", &servers, |round| {
            migration(round, tables, false)
        })?;
        let at_once = "the same in one transaction";
        compare(at_once, "3", &servers, |round| {
            migration(round, tables, true)
        })?;
        for node in [nodes[0], alone] {
            node.application_sql(TABLE)?;
        }
        caught_up()?;
        USES.iter()
            .try_for_each(|(name, one)| compare_rates(name, one, &servers))
    })
}

/// What is compared.
struct Servers<'a> {
    member: &'a Node,
    alone: &'a Node,
    /// Waits until the other nodes have what the member has.
    caught_up: &'a dyn Fn() -> Result<()>,
}

fn compare(
    what: &str,
    goal: &str,
    servers: &Servers<'_>,
    statements: impl Fn(usize) -> String,
) -> Result<()> {
    let (mut on_mesh, mut behind, mut on_one) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let text = statements(round);
        on_mesh.push(seconds(servers.member, &text)?);
        // The other nodes run it a moment later, on the same machine.
        let clocks = Clocks::start();
        (servers.caught_up)()?;
        behind.push(clocks.mono().0 as f64 / 1000.0);
        on_one.push(seconds(servers.alone, &text)?);
    }
    let (ours, plain) = (median(&mut on_mesh), median(&mut on_one));
    let value = format!("{ours:.2} s / {plain:.2} s = {:.2}", ours / plain);
    report(what, &value, goal);
    report(
        "until the other nodes have them",
        &format!("{:.2} s", median(&mut behind)),
        "1 s",
    );
    Ok(())
}

/// An application runs them, one after the other. Returns what they `\echo`.
fn run_script(node: &Node, statements: &str) -> Result<String> {
    let file = node.file("migration.sql");
    server_file(&file, statements, 0o644)?;
    let mut psql = node.application(node, "psql");
    run(psql
        .args(["-Xq", "-v", "ON_ERROR_STOP=1", "-o", "/dev/null", "-f"])
        .arg(&file))
}

fn seconds(node: &Node, statements: &str) -> Result<f64> {
    let clocks = Clocks::start();
    run_script(node, statements)?;
    Ok(clocks.mono().0 as f64 / 1000.0)
}

/// Tables as migrations of frameworks create them.
fn migration(round: usize, tables: u32, at_once: bool) -> String {
    let mut text = String::new();
    for number in 0..tables {
        let table = format!("t{}_{round}_{number}", u8::from(at_once));
        let _ = writeln!(
            text,
            "create table {table} (id bigserial primary key, name text not null, made timestamptz default now());
             create index on {table} (name);
             alter table {table} add amount int not null default 3;
             alter table {table} add constraint {table}_positive check (amount > 0);
             comment on table {table} is 'one of many';"
        );
    }
    if at_once {
        format!("begin;\n{text}commit;\n")
    } else {
        text
    }
}

/// The rate on a member, as a share of that on one server.
fn compare_rates(name: &str, one: &str, servers: &Servers<'_>) -> Result<()> {
    let text = one.repeat(USES_ALONE);
    let of_one = seconds(servers.alone, &text)? / seconds(servers.member, &text)?;
    report(
        &format!("{name}: rate / on one server"),
        &format!("{of_one:.2}"),
        "none",
    );
    Ok(())
}
