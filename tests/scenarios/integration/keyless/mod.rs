//! Tables without a primary key, or with another replica identity, replicate updates and deletes.

mod conflicts;
mod upgrade;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};

/// Waits until an application finds these rows on all of these nodes.
fn await_rows(cluster: &Cluster, nodes: &[&Node], table: &str, expected: &str) -> Result<()> {
    let query =
        format!(r#"select string_agg(r::text, ' ' order by r::text collate "C") from {table} r"#);
    let has_them = |node: &&Node| {
        let found = node.application_sql(&query)?;
        ensure!(
            found == expected,
            "{} has {found:.300}, not {expected}",
            node.name()
        );
        Ok(())
    };
    cluster
        .eventually(RECOVERY_MAX, table, |_| nodes.iter().try_for_each(has_them))
        .map(drop)
}

/// Waits until nothing is left to apply or compare, and nothing but the missing time source is reported.
pub fn await_ok(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let is_ok = |node: &&Node| {
        ensure!(node.sql("select count(*) from pgaa.unapplied_change")? == "0");
        let mut status = node.status()?;
        status
            .findings
            .retain(|one| one.severity != Health::Ok && !one.code.starts_with("clock"));
        ensure!(
            status.findings.is_empty() && status.rows.is_clean(),
            "{}: {:?} {:?}",
            node.name(),
            status.findings,
            status.rows
        );
        Ok(())
    };
    cluster
        .eventually(seconds(90), "all are ok", |_| {
            nodes.iter().try_for_each(is_ok)
        })
        .map(drop)
}

fn await_diverged(cluster: &Cluster, nodes: &[&Node], table: &str) -> Result<()> {
    let reports = |node: &&Node| node.tells("table_diverged", table);
    cluster
        .eventually(RECOVERY_MAX, "all report the table", |_| {
            nodes.iter().try_for_each(reports)
        })
        .map(drop)
}

#[test]
fn a_table_that_differs_is_no_longer_reported_in_an_excluded_schema() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table tally (n int); create schema harness")?;
        b.sql_unsent("insert into tally values (1)")?;
        a.sql("select pgaa.mark_unverified('public.tally'::regclass, 'queued')")?;
        await_diverged(cluster, &all, "tally")?;
        cluster.change_schema("alter table tally set schema harness")?;
        await_ok(cluster, &all)?;
        await_rows(cluster, &[a], "harness.tally", "")?;
        await_rows(cluster, &[b], "harness.tally", "(1)")
    })
}

#[test]
fn tables_without_a_primary_key_replicate_in_full_and_are_copied() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        all.iter()
            .try_for_each(|node| node.configure_agent(&cluster.config(2)))?;
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two are ready", |c| {
            c.assembled_among(&[a, b])
        })?;
        for (step, node) in include_str!("steps.sql")
            .split("\n\n")
            .zip([a, b].iter().cycle())
        {
            node.application_sql(step)?;
            for line in step.lines().filter_map(|line| line.strip_prefix("--> ")) {
                let (table, rows) = line.rsplit_once(" = ").context(line)?;
                await_rows(cluster, &[a, b], table, rows)?;
            }
        }
        for node in [a, b] {
            let helped = node.sql("select relation from pgaa.repairs union all
                select concat(object_name, error_message) from pgaa.conflict_history where conflict_type <> 'update_update'")?;
            ensure!(
                helped.is_empty(),
                "the stream alone was not enough: {helped}"
            );
        }
        // A generated column keeps its guard until no late row can arrive.
        cluster.eventually(crate::RECOVERY_MAX, "the dump has nothing of ours", |_| {
            let mut pg_dump = b.application(b, "pg_dump");
            let dump = run(pg_dump.args(["--schema-only", "--schema=public"]))?;
            ensure!(
                !dump.contains("pgaa") && dump.matches("REPLICA IDENTITY").count() == 1,
                "{dump}"
            );
            Ok(())
        })?;
        join_under_load(cluster, all)?;
        c.application_sql("delete from member where team = 3; update captured set v = 'c'")?;
        await_rows(cluster, &all, "member", "(,7)")?;
        await_rows(cluster, &all, "captured", "(5,c)")?;
        c.order(&["verify", "--no-throttle"])?;
        await_ok(cluster, &all)
    })
}

/// Each update needs the one before, so the new node must get each of them.
fn join_under_load(cluster: &Cluster, all @ [a, b, c]: [&Node; 3]) -> Result<()> {
    a.application_sql(
        "create table counter (node text, n int); insert into counter values ('a', 0), ('b', 0)",
    )?;
    await_rows(cluster, &[b], "counter", "(a,0) (b,0)")?;
    let mut load = Load::default();
    for node in [a, b] {
        let script = format!(
            "update public.counter set n = n + 1 where node = '{}';\n",
            node.name()
        );
        load.repeat(node, ("count", &script), Rate::PerSecond(30))?;
    }
    cluster.boot(&[c])?;
    cluster.await_assembly(seconds(180))?;
    load.stop()?;
    let own = |node: &Node| {
        node.application_sql(&format!(
            "select r from counter r where node = '{}' and n > 0",
            node.name()
        ))
    };
    await_rows(
        cluster,
        &all,
        "counter",
        &format!("{} {}", own(a)?, own(b)?),
    )
}
