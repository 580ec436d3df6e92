//! A copy survives interruptions and migrations.

use super::{JOIN_MAX, mesh, ready};
use crate::RECOVERY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate, Workload, await_equality};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::sites::across;

const COPIED: &str = "table_copied";
const TABLES: usize = 8;

/// Each too large to be copied together with another.
fn create_large_tables(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    for n in 0..TABLES {
        nodes[0].application_sql(&format!("create table large{n} (id int primary key, body text); create index on large{n} (left(body, 8))"))?;
        nodes[0].application_sql(&format!("insert into large{n} select i, repeat(md5(i::text), 50) from generate_series(1, 6000) i"))?;
    }
    cluster
        .eventually(RECOVERY_MAX, "the rows have arrived", |_| {
            nodes[0].order(&["wait", "--for=converged"]).map(drop)
        })
        .map(drop)
}

fn await_hold(cluster: &Cluster, joiner: &Node, point: &str) -> Result<()> {
    cluster
        .eventually(JOIN_MAX, point, |_| {
            ensure!(joiner.is_held(point), "{:?}", joiner.status()?.waiting_on);
            Ok(())
        })
        .map(drop)
}

/// Of each table, the transaction that copied it.
fn copiers(node: &Node) -> Result<Vec<String>> {
    (0..TABLES)
        .map(|n| node.sql(&format!("select xmin from large{n} where id = 1")))
        .collect()
}

fn await_same(cluster: &Cluster, nodes: &[&Node], query: &str, expected: &str) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, query, |_| {
            for node in nodes {
                let found = node.sql(query)?;
                ensure!(found == expected, "{}: {found}", node.name());
            }
            Ok(())
        })
        .map(drop)
}

#[test]
fn finished_tables_are_not_copied_again_and_migrations_go_on() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, c] = cluster.each()?;
        let members = mesh(cluster, 2)?;
        create_large_tables(cluster, &members)?;
        let load = Load::start(&members, Workload::Own, Rate::PerSecond(20))?;
        c.hold(COPIED)?;
        cluster.boot(&[c])?;
        await_hold(cluster, c, COPIED)?;
        cluster.eventually(RECOVERY_MAX, "a large table is copied", |_| {
            ensure!(copiers(c)?.iter().any(|it| !it.is_empty()));
            let shown = String::from_utf8(c.ask(&["status"])?.stdout)?;
            ensure!(shown.contains("B/s") && shown.contains(" left"), "{shown}");
            Ok(())
        })?;
        let before = copiers(c)?;
        ensure!(
            before.iter().any(String::is_empty),
            "nothing is left to copy"
        );

        for n in 0..TABLES {
            b.application_sql(&format!("alter table large{n} add price int default 7; update large{n} set price = 8 where id = 2"))?;
        }
        c.kill9_agent()?;
        a.application_sql("alter table large0 rename to moved; create table large0 (like moved including all); drop table large0;
                           alter table moved rename to large0; create table added as select 1 as one")?;
        c.hold(COPIED)?;
        c.start_agent()?;
        await_hold(cluster, c, COPIED)?;
        let sever = format!(
            "select count(pg_terminate_backend(pid)) from pg_stat_activity where client_addr = '{}' and application_name ~ 'reads a copy'",
            c.address()
        );
        let severed = [a.sql(&sever)?, b.sql(&sever)?];
        ensure!(severed != ["0", "0"], "no connection was broken");
        c.let_go(COPIED)?;
        ready(cluster, c)?;
        load.stop()?;

        let after = copiers(c)?;
        ensure!(
            before
                .iter()
                .zip(&after)
                .all(|(before, after)| before.is_empty() || before == after),
            "{before:?}, {after:?}"
        );
        await_equality(cluster, &[a, b, c])?;
        for n in 0..TABLES {
            let query = format!(
                "select count(*), sum(price), bool_and(body = repeat(md5(id::text), 50)), (select one from added) from large{n}"
            );
            await_same(cluster, &[a, b, c], &query, "6000|42001|t|1")?;
        }
        c.order(&["verify", "--no-throttle"]).map(drop)
    })
}

/// The snapshot no longer has the rows of such a table.
#[test]
fn tables_are_rewritten_emptied_and_dropped_before_they_are_copied() -> Result<()> {
    play_unstarted(2, |cluster| {
        let [a, b] = cluster.each()?;
        create_large_tables(cluster, &mesh(cluster, 1)?)?;
        b.hold("structured")?;
        cluster.boot(&[b])?;
        await_hold(cluster, b, "structured")?;
        a.application_sql("alter table large0 alter id type bigint; truncate large1; drop table large2; alter table large3 drop body")?;
        b.let_go("structured")?;
        ready(cluster, b)?;
        let query = "select (select count(*) from large0), (select count(*) from large1), to_regclass('large2'), (select count(*) from large3)";
        await_same(cluster, &[a, b], query, "6000|0||6000")?;
        b.order(&["verify", "--no-throttle"]).map(drop)
    })
}

#[test]
fn a_node_joins_from_another_site_and_the_next_copies_from_it() -> Result<()> {
    across(&[0, 1, 1], || {
        play_unstarted(3, |cluster| {
            let [a, b, c] = cluster.each()?;
            let members = mesh(cluster, 1)?;
            let table = |n| {
                format!(
                    "create table t{n} (id serial primary key, v text unique); insert into t{n} (v) values ('r{n}');"
                )
            };
            a.application_sql(&(0..60).map(table).collect::<String>())?;
            let load = Load::start(&members, Workload::Own, Rate::PerSecond(10))?;
            super::join(cluster, b)?;
            c.hold("structured")?;
            cluster.boot(&[c])?;
            await_hold(cluster, c, "structured")?;
            let held =
                "select count(*) from pg_replication_slots where plugin = 'pglogical_output'";
            ensure!(
                a.sql(held)? == "1" && b.sql(held)? == "2",
                "c doesn't copy from its neighbour"
            );
            c.let_go("structured")?;
            ready(cluster, c)?;
            load.stop()?;
            await_equality(cluster, &[a, b, c])?;
            await_same(
                cluster,
                &[a, b, c],
                "select t0.v, t59.v from t0, t59",
                "r0|r59",
            )
        })
    })
}
