//! How fast `pg_recvlogical` reads a backlog from a node, against the same from a plain server.

use crate::{NEVER, await_true, median, number_or, report, seconds_of};
use anyhow::Result;
use pgaa_harness::administrator::tool;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

const ROUNDS: usize = 3;

const SCHEMA: &str = "create table public.event (id int8 primary key, body text); create publication everything for all tables";

/// `FEED_ROWS` sets the size of each load.
pub fn compare() -> Result<()> {
    let rows = number_or("FEED_ROWS", 1_000_000)?;
    play_unstarted(4, |cluster| {
        let [a, b, c, plain] = cluster.each()?;
        let members = [a, b, c];
        members
            .iter()
            .try_for_each(|node| node.configure_agent(&cluster.config(3)))?;
        cluster.boot(&members)?;
        cluster.eventually(NEVER, "the mesh is ready", |it| {
            it.assembled_among(&members)
        })?;
        plain.amend("postgresql.conf", "wal_level = logical")?;
        plain.start_postgres()?;
        cluster.eventually(NEVER, "the plain server runs", |_| {
            plain.sql_in("postgres", "create database shop").map(drop)
        })?;
        a.sql(SCHEMA)?;
        plain.sql(SCHEMA)?;
        cluster.await_schema_on(a, &members)?;
        let loads = [
            ("this node's", a, 1000),
            ("another node's", b, 1000),
            ("another node's", b, 5),
        ];
        for (number, (whose, author, size)) in (0..).zip(loads) {
            let slots = Vec::from_iter((0..ROUNDS).map(|round| format!("load{number}_{round}")));
            let (first, last) = (number * rows + 1, (number + 1) * rows);
            let load = format!(
                "do $$ begin for i in {first}..{last} by {size} loop set local synchronous_commit = off;
                     insert into public.event select n, md5(n::text) from generate_series(i, least(i + {size} - 1, {last})) as n; commit; end loop; end $$"
            );
            for (server, writer) in [(a, author), (plain, plain)] {
                for slot in &slots {
                    server.sql(&format!(
                        "select pg_create_logical_replication_slot('{slot}', 'pgoutput')"
                    ))?;
                }
                writer.sql_patiently(&load)?;
            }
            for node in members {
                await_true(
                    node,
                    &format!("exists (select from public.event where id = {last})"),
                )?;
            }
            let (mut ratios, mut times) = (Vec::new(), Vec::new());
            for slot in &slots {
                let [mesh_s, plain_s] = [read(a, slot)?, read(plain, slot)?];
                ratios.push(plain_s / mesh_s);
                times.push(mesh_s);
            }
            let value = format!("{:.2} ({:.1} s)", median(&mut ratios), median(&mut times));
            report(
                &format!("{whose} transactions of {size} rows, to a plain server"),
                &value,
                "0.9",
            );
            // The other nodes would read this WAL during the next load.
            a.sql("select pg_drop_replication_slot(slot_name) from pg_replication_slots where plugin = 'pgoutput'")?;
        }
        Ok(())
    })
}

/// Returns the seconds that it takes to read all that the slot has.
fn read(server: &Node, slot: &str) -> Result<f64> {
    let end = server.sql("checkpoint; select pg_current_wal_lsn()")?;
    let mut command = tool(server, "pg_recvlogical");
    command.args([
        "--dbname=shop",
        "--start",
        "--no-loop",
        "--file=/dev/null",
        "--fsync-interval=0",
    ]);
    command.args([
        "--slot",
        slot,
        "--endpos",
        &end,
        "-oproto_version=1",
        "-opublication_names=everything",
    ]);
    seconds_of(|| run(&mut command))
}
