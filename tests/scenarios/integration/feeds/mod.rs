//! A logical slot belongs to the mesh, and its consumer continues on any node.

mod contested;
mod judge;
mod slots;

use crate::RECOVERY_MAX;
use crate::upkeep::await_row;
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use std::collections::BTreeMap;
use std::fs;

/// `pg_recvlogical` with the slot `events`. It confirms each second, and appends to the file that [`received`] reads.
fn start_reader(host: &Node, server: &Node, arguments: &[&str]) -> Result<Daemon> {
    let mut command = host.application(server, "pg_recvlogical");
    command.args([
        "--dbname=shop",
        "--slot=events",
        "--start",
        "-F1",
        "-s1",
        "--file",
    ]);
    command.arg(host.file("run").join("events")).args(arguments);
    command.env("PGPASSWORD", "secret");
    Daemon::spawn("pg_recvlogical", &mut command, &host.file("reader.log"))
}

/// Starts a server outside the mesh, with these tables in the database `shop`.
fn start_subscriber(cluster: &Cluster, host: &Node, tables: &str) -> Result<()> {
    host.amend(
        "postgresql.conf",
        "listen_addresses = ''\nwal_retrieve_retry_interval = 1s",
    )?;
    host.start_postgres()?;
    cluster.eventually(RECOVERY_MAX, "the subscriber runs", |_| {
        host.sql_in("postgres", "create database shop").map(drop)
    })?;
    host.sql(tables).map(drop)
}

/// Waits until a subscriber has copied its tables.
fn await_tables(cluster: &Cluster, host: &Node) -> Result<()> {
    let are_ready = "select from pg_subscription_rel having bool_and(srsubstate = 'r')";
    await_row(cluster, host, are_ready)
}

fn received(host: &Node) -> String {
    fs::read_to_string(host.file("run").join("events")).unwrap_or_default()
}

/// Waits until each of these nodes could serve so many consumers.
fn await_copies(cluster: &Cluster, nodes: &[&Node], count: usize) -> Result<()> {
    let has_copies = |node: &&Node| {
        let consumers = node.status()?.consumers;
        let is_ready = consumers.len() == count && consumers.iter().all(|it| it.can_continue_here);
        ensure!(is_ready, "{}: {consumers:?}", node.name());
        Ok(())
    };
    let have_copies = |_: &Cluster| nodes.iter().try_for_each(has_copies);
    cluster
        .eventually(RECOVERY_MAX, "all can serve the slots", have_copies)
        .map(drop)
}

/// Applies the output of `test_decoding` to a table with the integer key `id` and one more column. Returns its rows, as `1 'a',2 'b'`.
fn replay(text: &str, table: &str) -> Result<String> {
    let (prefix, mut rows) = (format!("table public.{table}: "), BTreeMap::new());
    for line in text.lines().filter_map(|line| line.strip_prefix(&prefix)) {
        let (action, values) = line.split_once(": id[integer]:").context("no key")?;
        let (id, rest) = values.split_once(' ').unwrap_or((values, ""));
        let id: i32 = id.parse()?;
        match (action, rest.split_once("]:")) {
            ("INSERT" | "UPDATE", Some((_, value))) => rows.insert(id, format!("{id} {value}")),
            _ => rows.remove(&id),
        };
    }
    Ok(Vec::from_iter(rows.into_values()).join(","))
}
