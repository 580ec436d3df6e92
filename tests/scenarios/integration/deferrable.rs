//! Deferrable constraints hold on all nodes, and allow there what they allow on the writer's node.

use crate::ASSEMBLY_MAX;
use crate::RECOVERY_MAX;
use crate::last_write::{apart, await_rows};
use crate::verify::verify;
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

const SCHEMA: &str = "
    create table seat (id int primary key, place int unique deferrable);
    create function span(int) returns int4range immutable language sql as 'select int4range($1, $1 + 1)';
    create table stay (id int primary key, place int,
                       exclude using gist (span(place) with &&) deferrable initially deferred);
    create table step (id int, place int primary key deferrable);
    create table later (id int primary key, place int)";

const TABLES: [&str; 4] = ["seat", "stay", "step", "later"];

/// Runs the statements for each table `$t`, in one transaction.
fn write(node: &Node, statements: &str) -> Result<String> {
    let all = TABLES.map(|table| statements.replace("$t", table));
    node.application_sql(&format!("begin; {}; commit", all.join(";")))
}

#[test]
fn rows_exchange_their_values_and_collisions_leave_no_duplicates() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(1))?;
        }
        cluster.boot(&[a])?;
        cluster.eventually(ASSEMBLY_MAX, "a is ready", |c| c.assembled_among(&[a]))?;
        a.application_sql(SCHEMA)?;
        write(a, "insert into $t values (1, 1), (2, 2)")?;
        cluster.boot(&[b])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "alter table later add unique (place) deferrable; update later set place = 3 - place;
             alter table later alter place type bigint; update later set place = 3 - place",
        )?;
        exchange(cluster, all)?;
        repair(cluster, all)?;
        collide(cluster, all)
    })
}

/// The agents are stopped, so no repair can hide a failure.
fn exchange(cluster: &Cluster, all @ [a, b]: [&Node; 2]) -> Result<()> {
    let hold = |rows| await_rows(cluster, &all, &TABLES.map(|table| (table, rows)));
    all.iter().try_for_each(|node| node.stop_agent())?;
    write(a, "update $t set place = 3 - place")?;
    hold("(1,2) (2,1)")?;
    write(
        b,
        "set constraints all deferred; insert into $t values (3, 1); update $t set place = place + 1 where id < 3",
    )?;
    hold("(1,3) (2,2) (3,1)")?;
    write(
        a,
        "set constraints all deferred; insert into $t values (4, 1); delete from $t where id = 3",
    )?;
    hold("(1,3) (2,2) (4,1)")?;
    all.iter().try_for_each(|node| node.start_agent())?;
    cluster.await_assembly(ASSEMBLY_MAX).map(drop)
}

/// An unsent change has no author, so the repair exchanges the values back.
fn repair(cluster: &Cluster, all @ [a, b]: [&Node; 2]) -> Result<()> {
    a.sql_unsent("update seat set place = 4 - place; update stay set place = 4 - place")?;
    verify(b, &["--repair"])?;
    let rows = "(1,3) (2,2) (4,1)";
    await_rows(cluster, &all, &[("seat", rows), ("stay", rows)])
}

/// The newer write stays. An older insert is removed, and an older update is undone.
fn collide(cluster: &Cluster, all @ [a, b]: [&Node; 2]) -> Result<()> {
    apart(cluster, all, || {
        write(a, "insert into $t values (5, 5), (7, 7)")?;
        a.application_sql(
            "update seat set place = 9 where id = 1; update stay set place = 9 where id = 1",
        )?;
        write(b, "insert into $t values (6, 5)")?;
        b.application_sql(
            "update seat set place = 9 where id = 2; update stay set place = 9 where id = 2",
        )
    })?;
    let rows = "(1,3) (2,9) (4,1) (6,5) (7,7)";
    let places = ("(select place from step)", "(1) (2) (3) (5) (7)");
    await_rows(cluster, &all, &[("seat", rows), ("stay", rows), places])?;
    // No key decides between the rows of this table.
    cluster.eventually(RECOVERY_MAX, "status names the table", |_| {
        let findings = a.status()?.findings;
        ensure!(
            findings
                .iter()
                .any(|found| found.text.contains("public.step")),
            "{findings:?}"
        );
        Ok(())
    })?;
    Ok(())
}
