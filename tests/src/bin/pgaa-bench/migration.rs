//! What a migration costs an application on a mesh, and temporary tables: the same statements on one of three nodes
//! and on a server of its own, in turn. All servers share the processors of one machine, and none waits for the disk
//! (`fsync = off`).

use crate::{NEVER, median, report, script};
use anyhow::{Context, Result};
use pgaa_agent::clock::Clocks;
use pgaa_tests::command::{run, server_file};
use pgaa_tests::node::{DATABASE, Node};
use pgaa_tests::scenario::play_unstarted;
use std::fmt::Write;

/// Rounds of each; the middle one counts.
const ROUNDS: usize = 5;

/// Tables in a round, with five statements each.
const TABLES: usize = 60;

/// Temporary tables in a round, and their rounds: a few per cent show only in many short ones.
const TEMPORARY: usize = 200;
const TEMPORARY_ROUNDS: usize = 9;

/// How applications use a temporary table.
const USES: [(&str, &str); 3] = [
    (
        "ON COMMIT DROP",
        "begin;
         create temp table part (id int primary key, v text) on commit drop;
         insert into part select i, 'row ' || i from generate_series(1, 100) as i;
         select count(*) from part;
         commit;\n",
    ),
    (
        "with index and DROP",
        "create temp table part (id int primary key, v text);
         insert into part select i, 'row ' || i from generate_series(1, 100) as i;
         create index on part (v);
         select count(*) from part;
         drop table part;\n",
    ),
    (
        "in PL/pgSQL",
        "do $$ begin
             create temp table part (id int primary key, v text);
             insert into part select i, 'row ' || i from generate_series(1, 100) as i;
             perform count(*) from part;
             drop table part;
         end $$;\n",
    ),
];

/// Measures and reports.
pub fn measure() -> Result<()> {
    play_unstarted(4, |cluster| {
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
        let several = format!(
            "{} schema statements, on 3 nodes / on one server",
            5 * TABLES
        );
        compare(&several, "1.5", &servers, |round| migration(round, false))?;
        let at_once = "the same in one transaction";
        compare(at_once, "1.5", &servers, |round| migration(round, true))?;
        // The agent would enable them again under their own names.
        alter_triggers(nodes[0], "rename to bench_%1$s")?;
        USES.iter()
            .try_for_each(|used| temporary_tables(used, &servers))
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
    let (mut on_mesh, mut on_one) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let text = statements(round);
        on_mesh.push(seconds(servers.member, &text)?);
        // The other nodes run it a moment later, on the same machine.
        (servers.caught_up)()?;
        on_one.push(seconds(servers.alone, &text)?);
    }
    let (ours, plain) = (median(&mut on_mesh), median(&mut on_one));
    let value = format!("{ours:.2} s / {plain:.2} s = {:.2}", ours / plain);
    report(what, &value, goal);
    Ok(())
}

/// An application runs them, one after the other.
fn seconds(node: &Node, statements: &str) -> Result<f64> {
    let file = node.file("migration.sql");
    server_file(&file, statements, 0o644)?;
    let clocks = Clocks::start();
    let mut psql = node.application(node, "psql");
    run(psql
        .args(["-Xq", "-v", "ON_ERROR_STOP=1", "-o", "/dev/null", "-f"])
        .arg(&file))?;
    Ok(clocks.mono().0 as f64 / 1000.0)
}

/// Tables as migrations of frameworks create them.
fn migration(round: usize, at_once: bool) -> String {
    let mut text = String::new();
    for number in 0..TABLES {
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
    match at_once {
        true => format!("begin;\n{text}commit;\n"),
        false => text,
    }
}

/// The same change of all event triggers; `%1$s` is the name of each.
fn alter_triggers(node: &Node, change: &str) -> Result<()> {
    node.sql(&format!(
        "do $$ declare name text; begin
             for name in select evtname from pg_event_trigger loop
                 execute format('alter event trigger %s {change}', name);
             end loop;
         end $$"
    ))
    .map(drop)
}

/// The rate on a member, as a share of that without its event triggers, and of that on one server.
fn temporary_tables((name, one): &(&str, &str), servers: &Servers<'_>) -> Result<()> {
    let text = one.repeat(TEMPORARY);
    let with_triggers = |state| {
        alter_triggers(servers.member, state)?;
        seconds(servers.member, &text)
    };
    let (mut of_member, mut of_one) = (Vec::new(), Vec::new());
    for _ in 0..TEMPORARY_ROUNDS {
        // The first run after a pause is faster than the others, and doesn't count.
        with_triggers("disable")?;
        let first = with_triggers("enable")?;
        let plain = with_triggers("disable")? + with_triggers("disable")?;
        let ours = first + with_triggers("enable")?;
        of_member.push(plain / ours);
        of_one.push(2.0 * seconds(servers.alone, &text)? / ours);
    }
    let what = format!("temporary tables {name}: rate / without triggers");
    report(&what, &format!("{:.2}", median(&mut of_member)), "0.95");
    let what = "the same / on one server without slots";
    report(what, &format!("{:.2}", median(&mut of_one)), "0.95");
    Ok(())
}
