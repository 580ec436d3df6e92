//! A schema of many tables, each with a sequence and one row: the mesh at rest, a migration, `verify`, and a join.
//! `TABLES` sets their number.

use crate::processes::report_rest;
use crate::{NEVER, number_or, report, seconds_of};
use anyhow::{Result, ensure};
use pgaa_base::clock::Clocks;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::verify::{ComparisonReport, ComparisonResult};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::ops::Range;
use std::thread::sleep;
use std::time::Duration;

/// Creating 10,000 on three nodes takes more than ten minutes.
const TABLES: u32 = 3_000;

/// Tables in one transaction, which holds a lock on each.
const BATCH: u32 = 100;

/// For the audits that follow a change of the schema, and for autovacuum's work on the catalogs.
const SETTLING: Duration = Duration::from_secs(90);
/// One round of autovacuum.
const REST: Duration = Duration::from_secs(60);

pub const SETTINGS: &str = "shared_buffers = 256MB\n";

const MIGRATION: &str =
    "alter table t0 add amount int not null default 0; create index on t0 (amount);
    create table added (id bigserial primary key); drop table added; alter table t0 drop amount";

/// Measures and reports, with a tenth of the tables and with all.
pub fn measure() -> Result<()> {
    let most = number_or("TABLES", TABLES)?;
    play_unstarted(4, |cluster| {
        let all @ [a, b, c, joiner] = cluster.each()?;
        let members = [a, b, c];
        for node in all {
            node.configure_agent(&cluster.config(members.len()))?;
            node.amend("postgresql.conf", SETTINGS)?;
        }
        cluster.boot(&members)?;
        cluster.eventually(NEVER, "three nodes are a mesh", |it| {
            it.assembled_among(&members)
        })?;
        for tables in [0..most / 10, most / 10..most] {
            let count = tables.end;
            let timed = |what: &str, job: &dyn Fn() -> Result<()>| {
                report(
                    &format!("{count} tables: {what}"),
                    &format!("{:.2} s", seconds_of(job)?),
                    "none",
                );
                anyhow::Ok(())
            };
            timed("created on all nodes", &|| create(a, tables.clone()))?;
            sleep(SETTLING);
            report_rest(&members, REST)?;
            timed("a migration of five statements", &|| {
                a.application_sql(MIGRATION).map(drop)
            })?;
            timed("until the others have it", &|| converge(a))?;
            timed("verify", &|| verify(a, count))?;
            if count == most {
                compare_join(cluster, &members, joiner)?;
                verify(joiner, count)?;
            }
        }
        Ok(())
    })
}

/// Only the join, to one member. Creating the tables on three takes much longer.
pub fn measure_join() -> Result<()> {
    let count = number_or("TABLES", TABLES)?;
    play_unstarted(2, |cluster| {
        let all @ [member, joiner] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(1))?;
            node.amend("postgresql.conf", SETTINGS)?;
        }
        cluster.boot(&[member])?;
        cluster.eventually(NEVER, "one node is a mesh", |it| {
            it.assembled_among(&[member])
        })?;
        create(member, 0..count)?;
        compare_join(cluster, &[member], joiner)
    })
}

/// Every fifth table has a foreign key to the one before it.
pub fn create(node: &Node, tables: Range<u32>) -> Result<()> {
    let table = |n: u32| {
        let reference = if n % 5 == 4 {
            format!("references t{}", n - 1)
        } else {
            String::new()
        };
        format!(
            "create table t{n} (id bigserial primary key, note text, other bigint {reference}); insert into t{n} default values;"
        )
    };
    for first in tables.clone().step_by(BATCH as usize) {
        node.application_sql(
            &(first..tables.end.min(first + BATCH))
                .map(table)
                .collect::<String>(),
        )?;
    }
    converge(node)
}

pub fn converge(node: &Node) -> Result<()> {
    let done = node.ask_within(1800, &["wait", "--for=converged", "--timeout=30m"])?;
    ensure!(done.status.success(), "{done:?}");
    Ok(())
}

pub fn verify(node: &Node, count: u32) -> Result<()> {
    let said = node.ask_within(1800, &["verify", "--no-throttle", "-o", "json"])?;
    ensure!(
        said.status.success(),
        "{}",
        String::from_utf8_lossy(&said.stderr)
    );
    let found: ComparisonReport = serde_json::from_slice(&said.stdout)?;
    ensure!(found.tables.len() == count as usize && found.finding() == ComparisonResult::Equal);
    Ok(())
}

/// Returns how long the join has taken, and the schema's longest freeze.
pub fn await_join(member: &Node, joiner: &Node) -> Result<(Duration, Duration)> {
    let clocks = Clocks::start();
    let (session, began) = (Session::open_as_admin(member)?, clocks.mono());
    let (mut frozen, mut longest, mut sampled) = (Duration::ZERO, Duration::ZERO, began);
    while !joiner
        .status()
        .is_ok_and(|it| it.node.state == NodeState::Ready)
    {
        ensure!(sampled.since(began) < NEVER * 30, "the join doesn't end");
        sleep(
            (sampled.since(began) / 50).clamp(Duration::from_millis(250), Duration::from_secs(2)),
        );
        let is_frozen =
            session.text("select exists (select from pgaa.joining where until > now())")? == "t";
        let before = std::mem::replace(&mut sampled, clocks.mono());
        frozen = if is_frozen {
            frozen + sampled.since(before)
        } else {
            Duration::ZERO
        };
        longest = longest.max(frozen);
    }
    Ok((sampled.since(began), longest))
}

/// The control restores the same tables into a database without pgaa's objects, on the first member's server.
fn compare_join(cluster: &Cluster, members: &[&Node], joiner: &Node) -> Result<()> {
    let source = members[0];
    source.sql_patiently("vacuum analyze")?;
    let booted = seconds_of(|| cluster.boot(&[joiner]))?;
    let (joined, longest) = await_join(source, joiner)?;
    let ours = booted + joined.as_secs_f64();
    source.sql_in(
        "postgres",
        "alter database postgres set pgaa.replicate_schema = off",
    )?;
    source.sql_in("postgres", "create database control owner app")?;
    let control = seconds_of(|| {
        let dump = source.file("control.dump");
        run(source
            .application(source, "pg_dump")
            .args(["-Fc", "--table=public.t*", "-f"])
            .arg(&dump))?;
        run(source
            .application(source, "pg_restore")
            .args(["-j2", "-d", "control"])
            .arg(&dump))
    })?;
    report(
        "a join / a dump and restore",
        &format!("{ours:.0} s / {control:.0} s = {:.2}", ours / control),
        "2",
    );
    report(
        "the schema's longest freeze",
        &format!("{longest:.1?}"),
        "10 s",
    );
    Ok(())
}
