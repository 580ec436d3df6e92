//! Changes that arrive late leave the right rows on all nodes, not merely equal ones.

mod module;
mod names;
mod settings;

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};

/// Runs `writes` while two nodes can't reach each other.
pub fn apart<T>(
    cluster: &Cluster,
    [one, other]: [&Node; 2],
    writes: impl FnOnce() -> Result<T>,
) -> Result<()> {
    // A third node would relay between them.
    cluster.net.isolate(one.name())?;
    cluster.net.isolate(other.name())?;
    writes()?;
    cluster.net.heal()
}

/// Waits until these tables have these rows for the application. Names all that differ.
pub fn await_rows(cluster: &Cluster, nodes: &[&Node], expected: &[(&str, &str)]) -> Result<()> {
    let check = |_: &Cluster| {
        let mut wrong = Vec::new();
        for node in nodes {
            for (table, rows) in expected {
                let found = node.application_sql(&format!(
                    "select string_agg(r::text, ' ' order by r::text) from {table} r"
                ))?;
                if found != *rows {
                    wrong.push(format!(
                        "{table} on {} has {found:?}, not {rows:?}",
                        node.name()
                    ));
                }
            }
        }
        ensure!(wrong.is_empty(), "{}", wrong.join("; "));
        Ok(())
    };
    cluster
        .eventually(seconds(60), "the rows are right", check)
        .map(drop)
}

/// Waits for the conflicts of a table in which the node has kept its row.
fn await_kept(cluster: &Cluster, node: &Node, table: &str, expected: &str) -> Result<()> {
    let query = format!(
        "select string_agg(distinct conflict_type || ' ' || object_key, ', ') from pgaa.conflict_history
          where object_name = '{table}' and conflict_resolution = 'keep_local'"
    );
    cluster
        .eventually(seconds(30), "the conflicts are recorded", |_| {
            let found = node.sql(&query)?;
            ensure!(found == expected, "{table}: {found}");
            Ok(())
        })
        .map(drop)
}

const TABLES: [&str; 4] = ["plain", "frozen", "compacted", "part"];

/// A dropped, a generated and an out-of-line column are in the logged rows.
const SCHEMA: &str = "
    create table whole (gone int, id int primary key, v text, twice int generated always as (id * 2) stored,
                        large text default repeat('x', 5000)) partition by range (id);
    alter table whole drop gone, alter large set storage external;
    create table frozen (like whole including all);
    create table compacted (like whole including all);
    create table plain (like whole including all);
    create table part partition of whole default";

const OLDER: &str = "
    update $t set v = 'older' where id in (1, 3); delete from $t where id in (2, 4);
    insert into $t values (5, 'older')";

const NEWER: &str = "
    update $t set v = 'newer' where id in (1, 2); delete from $t where id in (3, 4);
    insert into $t values (4, 'newer'), (5, 'newer')";

fn write_all(node: &Node, statements: &str) -> Result<String> {
    node.application_sql(
        &TABLES
            .map(|table| statements.replace("$t", table))
            .join(";"),
    )?;
    node.application_sql("vacuum freeze frozen")?;
    node.application_sql("vacuum full compacted")
}

/// The node of the newer writes has joined, so it got its tables by a copy.
#[test]
fn the_last_write_wins_against_deletes_and_on_frozen_rows() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(1))?;
        }
        cluster.boot(&[a])?;
        cluster.eventually(ASSEMBLY_MAX, "a is ready", |c| c.assembled_among(&[a]))?;
        a.application_sql(SCHEMA)?;
        write_all(a, "insert into $t select generate_series(1, 4), 'first'")?;
        cluster.boot(&[b])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        apart(cluster, all, || {
            write_all(a, OLDER).and_then(|_| write_all(b, NEWER))
        })?;
        let right = "(1,newer) (2,newer) (4,newer) (5,newer)";
        let queries =
            TABLES.map(|table| format!("(select id, v from {table} where length(large) = 5000)"));
        await_rows(
            cluster,
            &all,
            &queries.each_ref().map(|query| (query.as_str(), right)),
        )?;
        let kept = "delete_update id=2, delete_update id=4, insert_insert id=5, update_update id=1";
        TABLES
            .iter()
            .try_for_each(|table| await_kept(cluster, b, table, kept))
    })
}

#[test]
fn a_table_rewrite_does_not_defeat_a_late_delete() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table t (id int primary key, v int); insert into t values (1, 1), (2, 2)",
        )?;
        cluster.net.isolate(b.name())?;
        b.application_sql("delete from t where id = 1")?;
        a.application_sql("begin; savepoint s; alter table t alter v type numeric(3, 1); commit")?;
        await_rows(cluster, &[c], &[("t", "(1,1.0) (2,2.0)")])?;
        cluster.net.heal()?;
        await_rows(cluster, &all, &[("t", "(2,2.0)")])
    })
}

/// The agents are stopped, so this sees what the apply worker has done.
#[test]
fn an_insert_never_replaces_a_row_with_another_key() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table tag (id numeric primary key, name text unique); insert into tag values (8, 'moved')")?;
        all.iter().try_for_each(|node| node.stop_agent())?;
        apart(cluster, all, || {
            a.application_sql("insert into tag values (1, 'rust'), (3.0, 'older')")?;
            b.application_sql("insert into tag values (2, 'rust'), (3.00, 'newer'); update tag set id = 9 where id = 8")
        })?;
        await_rows(cluster, &[a], &[("tag", "(1,rust) (3.00,newer) (9,moved)")])
    })
}

#[test]
fn a_row_of_unknown_age_is_recorded_only_if_it_may_be_newer() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table t (id int primary key, v text); insert into t values (1), (2)",
        )?;
        apart(cluster, all, || {
            a.application_sql("update t set v = 'older' where id = 1")?;
            b.application_sql("update t set v = 'newer' where id = 1")?;
            b.stop_agent()?;
            discard_commit_times(cluster, b)?;
            // The first local commit bounds the age of the rows. Any change before it may be older than they are.
            b.sql("select pg_current_xact_id()")?;
            a.application_sql("update t set v = 'routine' where id = 2")?;
            b.start_agent()
        })?;
        await_rows(cluster, &all, &[("t", "(1,newer) (2,routine)")])?;
        let recorded =
            b.sql("select distinct object_key from pgaa.conflict_history where object_name = 't'")?;
        ensure!(recorded == "id=1", "{recorded}");
        Ok(())
    })
}

/// A start without commit times discards them. Vacuum does so only behind all replication slots.
fn discard_commit_times(cluster: &Cluster, node: &Node) -> Result<()> {
    for tracked in ["off", "on"] {
        node.sql(&format!(
            "alter system set track_commit_timestamp = {tracked}"
        ))?;
        // A shutdown would wait for the node that is cut off.
        node.sql("select pg_terminate_backend(pid) from pg_stat_replication")?;
        node.stop_postgres()?;
        node.start_postgres()?;
        cluster.eventually(seconds(30), "the server answers", |_| {
            node.sql("select").map(drop)
        })?;
    }
    Ok(())
}
