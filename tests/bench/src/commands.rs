//! The commands and SQL functions that need no fault, backup or new machine, once each: on a small mesh, and on one with `TABLES`
//! tables, a sixth as many roles, and as many incidents.

use crate::tables::{converge, create};
use crate::{NEVER, number_or, report, seconds_of};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

const SMALL: u32 = 30;

const COMMANDS: [&str; 28] = [
    "status",
    "doctor",
    "topology",
    "locks",
    "clock",
    "events",
    "wait --for=converged",
    "wait --for=repaired",
    "verify --no-throttle",
    "conflict list",
    "conflict show",
    "conflict merge --all --table merged",
    "conflict accept --all --table accepted",
    "conflict purge --older-than 0",
    "schema log",
    "schema check",
    "sequences list",
    "sequences fix --dry-run",
    "connection",
    "node list",
    "token create",
    "token list",
    "config show",
    "config set network.drain_s=7",
    "config unset network.drain_s",
    "home move b",
    "home move a",
    "cluster rotate-keys",
];

const QUERIES: [&str; 4] = [
    "select pgaa.current_position()",
    "select pgaa.wait_for(pgaa.current_position())",
    "select count(*) from pgaa.lock_waits()",
    "select pgaa.send_large_objects()",
];

/// Measures and reports.
pub fn measure() -> Result<()> {
    let most = number_or("TABLES", 3_000)?;
    play(2, |cluster| {
        cluster.await_assembly(NEVER)?;
        let [a, _] = cluster.each()?;
        cluster.change_schema(
            "create table merged (id bigserial primary key, sku int unique);
             create table accepted (id bigserial primary key, sku int unique)",
        )?;
        for tables in [0..SMALL, SMALL..most] {
            let count = tables.end;
            let roles = tables.clone().step_by(6);
            a.sql_patiently(&String::from_iter(
                roles.map(|n| format!("create role r{n} login;")),
            ))?;
            create(a, tables.clone())?;
            collide(cluster, tables.start / 2 + 1, count / 2)?;
            for command in COMMANDS {
                time(&format!("{count} tables: {command}"), || ask(a, command))?;
            }
            for query in QUERIES {
                time(&format!("{count} tables: {query}"), || {
                    a.sql_patiently(query).map(drop)
                })?;
            }
        }
        Ok(())
    })
}

fn time(what: &str, job: impl FnOnce() -> Result<()>) -> Result<()> {
    report(what, &format!("{:.2} s", seconds_of(job)?), "none");
    Ok(())
}

/// A command that reports findings exits with 1 or 2, but prints no error.
fn ask(node: &Node, command: &str) -> Result<()> {
    let said = node.ask_within(600, &Vec::from_iter(command.split(' ')))?;
    ensure!(
        said.status.success() || !said.stdout.is_empty(),
        "{command}: {said:?}"
    );
    Ok(())
}

/// Leaves an incident for each of these values in both tables.
fn collide(cluster: &Cluster, first: u32, last: u32) -> Result<()> {
    let [a, b] = cluster.each()?;
    cluster.net.isolate(a.name())?;
    for (node, table) in [
        (a, "merged"),
        (a, "accepted"),
        (b, "merged"),
        (b, "accepted"),
    ] {
        node.application_sql(&format!(
            "insert into {table} (sku) select generate_series({first}, {last})"
        ))?;
    }
    cluster.net.heal()?;
    converge(a)?;
    ask(a, "wait --for=repaired --timeout=10m")
}
