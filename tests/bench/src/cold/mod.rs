//! Writes to a table of five times the cache: a mesh of two, one server, and a subscriber of PostgreSQL's own logical replication.
//!
//! The disk is a model with 1 ms a read. `MEMORY_MB=300 ROWS=2000000` takes the real one instead, and limits each server's memory.

mod disk;

use crate::processes::Times;
use crate::stream::systems::{await_quiet, dsn, start_by_hand};
use crate::{NEVER, await_true, number_or, report, seconds_of};
use anyhow::Result;
use disk::Disk;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::server_file;
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::play_unstarted;
use std::thread::sleep;
use std::time::Duration;

/// A row takes so much, with its index entries.
const ROW_BYTES: u32 = 250;

/// Flow control has found its limit after the first, and the rate is measured in the second.
const WARM_UP: Duration = Duration::from_secs(12);
const MEASURED: Duration = Duration::from_secs(12);

const TABLE: &str =
    "create table item (id int8 primary key, token uuid, seen float8, pad char(100));
    create table mark (id serial primary key)";
const ROWS: &str = "insert into item select i::int8 << 32, md5(i::text)::uuid, hashint4(i) / 2.0^32 + 0.5, '' from generate_series(1, $rows) as i";
const INDEXES: &str = "create index on item (token); create index on item (seen)";

const LOADS: [(&str, &str); 2] = [
    (
        "updates",
        "\\set id random(1, $rows) << 32\nupdate item set seen = random() where id = :id;",
    ),
    (
        "inserts",
        "\\set id random(1, $rows << 32)\ninsert into item values (:id, gen_random_uuid(), random(), '') on conflict do nothing;",
    ),
];

pub fn compare() -> Result<()> {
    let rows = number_or("ROWS", 1_000_000)?;
    let sized = |text: &str| text.replace("$rows", &rows.to_string());
    let (mut disk, buffers_mb) = match number_or("MEMORY_MB", 0)? {
        0 => (Disk::Modelled, ROW_BYTES * (rows >> 10) / 5 / 1024),
        megabytes => (Disk::Real(megabytes, Vec::new()), megabytes / 4),
    };
    play_unstarted(4, |cluster| {
        let all @ [a, b, provider, subscriber] = cluster.each()?;
        prepare(cluster, &sized(ROWS))?;
        for node in all {
            node.sql("vacuum analyze item")?;
            node.amend(
                "postgresql.conf",
                &format!("shared_buffers = {buffers_mb}MB\nfsync = on\nautovacuum = off"),
            )?;
        }
        let megabytes = a.sql("select pg_total_relation_size('item') >> 20")?;
        println!("{megabytes} MB, shared_buffers = {buffers_mb} MB");
        for node in all {
            node.stop_postgres()?;
            disk.start(node)?;
        }
        cluster.eventually(NEVER, "all servers are back", |it| {
            provider.sql("select").and(subscriber.sql("select"))?;
            it.assembled_among(&[a, b])
        })?;
        // After a restart the agents decode the WAL that their slots still hold, until two fences have passed.
        await_quiet(&[a, b])?;
        disk.limit_memory()?;
        for (name, script) in LOADS {
            compare_rates(all, name, &sized(script))?;
        }
        Ok(())
    })
}

fn prepare(cluster: &Cluster, rows: &str) -> Result<()> {
    let all @ [a, b, provider, subscriber] = cluster.each()?;
    for node in all {
        node.configure_agent(&cluster.config(2))?;
        node.amend(
            "postgresql.conf",
            "max_wal_size = 8GB\ncheckpoint_timeout = 1h",
        )?;
    }
    cluster.boot(&[a, b])?;
    start_by_hand(cluster, provider)?;
    start_by_hand(cluster, subscriber)?;
    cluster.eventually(NEVER, "two nodes are a mesh", |it| {
        it.assembled_among(&[a, b])
    })?;
    for node in [a, provider, subscriber] {
        [TABLE, rows, INDEXES]
            .iter()
            .try_for_each(|it| node.application_sql(it).map(drop))?;
    }
    provider.sql("create publication everything for all tables")?;
    await_true(b, "to_regclass('mark') is not null")?;
    catch_up(a, b)
}

fn catch_up(writer: &Node, receiver: &Node) -> Result<()> {
    let id = writer.application_sql("insert into mark default values returning id")?;
    await_true(
        receiver,
        &format!("exists (select from mark where id = {id})"),
    )
}

fn compare_rates([a, b, provider, subscriber]: [&Node; 4], name: &str, script: &str) -> Result<()> {
    let alone = rate(provider, provider, script)?;
    let before = Times::of(&[a, b])?;
    let mesh = rate(a, b, script)?;
    let lag = seconds_of(|| catch_up(a, b))?;
    println!(
        "{name}, the mesh's processor seconds: {:.1?}",
        Times::of(&[a, b])?.since(&before)
    );
    // Nothing slows its provider, so its backlog is dropped.
    subscriber.sql(&format!(
        "create subscription native connection '{}' publication everything with (copy_data = false)",
        dsn(provider)
    ))?;
    let native = rate(provider, subscriber, script)?;
    subscriber.sql_patiently("drop subscription native")?;
    for (other, rate, goal) in [("one server", alone, "0.7"), ("native", native, "4")] {
        report(
            &format!("{name}: commits a second, mesh / {other}"),
            &format!("{mesh:.0} / {rate:.0} = {:.2}", mesh / rate),
            goal,
        );
    }
    report(
        &format!("{name}: the mesh's lag at the end"),
        &format!("{lag:.1} s"),
        "3 s",
    );
    Ok(())
}

/// How many transactions a second `receiver` commits, while 16 clients write to `writer`.
fn rate(writer: &Node, receiver: &Node, script: &str) -> Result<f64> {
    server_file(&writer.file("script.sql"), script, 0o644)?;
    let mut pgbench = writer.application(writer, "pgbench");
    pgbench.env("PGSSLMODE", "disable");
    pgbench.args(["-n", "-c", "16", "-M", "prepared", "-T", "600", "-f"]);
    let _load = Daemon::spawn(
        "pgbench",
        pgbench.arg(writer.file("script.sql")),
        &writer.file("pgbench.log"),
    )?;
    let sample = |after: Duration| {
        sleep(after);
        let both = receiver
            .sql("select pg_snapshot_xmax(pg_current_snapshot()), extract(epoch from now())")?;
        let (commits, at) = both.split_once('|').unwrap_or_default();
        anyhow::Ok((commits.parse::<f64>()?, at.parse::<f64>()?))
    };
    let (first, last) = (sample(WARM_UP)?, sample(MEASURED)?);
    Ok((last.0 - first.0) / (last.1 - first.1))
}
