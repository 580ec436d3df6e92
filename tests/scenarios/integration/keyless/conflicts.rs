//! A change that finds no row is applied later, or all nodes report its table.

use super::{await_diverged, await_ok, await_rows};
use crate::ASSEMBLY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

const SCHEMA: &str = "
    create table link (id int not null unique, v text);
    create table captured (id int primary key, v text);
    alter table captured replica identity full;
    create table log (id int, v text);
    create table picky (id int primary key)";

const TABLES: [&str; 3] = ["link", "captured", "log"];

fn write_all(node: &Node, statements: &str) -> Result<String> {
    node.application_sql(
        &TABLES
            .map(|table| statements.replace("$t", table))
            .join(";"),
    )
}

fn await_all(cluster: &Cluster, nodes: &[&Node], expected: &str) -> Result<()> {
    TABLES
        .iter()
        .try_for_each(|table| await_rows(cluster, nodes, table, expected))
}

/// A change that never finds its row opens an incident.
fn accept_lost_writes(cluster: &Cluster, all @ [a, ..]: [&Node; 3]) -> Result<()> {
    let incidents = "select (select count(*) from pgaa.unapplied_change), kind, relation from pgaa.open_incidents()";
    await_admin_answer(cluster, &all, incidents, "0|conflict|public.log")?;
    a.order(&["conflict", "accept", "--all"]).map(drop)
}

#[test]
fn changes_that_find_no_row_converge_or_are_reported() -> Result<()> {
    play(3, |cluster| {
        let all = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        for case in [relayed, skipped, deleted_twice, updated_twice, damaged] {
            case(cluster, all)?;
            await_ok(cluster, &all)?;
        }
        Ok(())
    })
}

/// Changes wait for the rows that their author had.
fn relayed(cluster: &Cluster, all @ [a, b, c]: [&Node; 3]) -> Result<()> {
    cluster.net.cut("a", "c")?;
    write_all(
        a,
        "insert into $t values (1, 'a'), (2, 'a'), (3, 'a'), (4, 'a')",
    )?;
    await_all(cluster, &[b], "(1,a) (2,a) (3,a) (4,a)")?;
    write_all(
        b,
        "delete from $t where id = 4; update $t set v = 'x'; update $t set v = 'b'; insert into $t values (5, 'b')",
    )?;
    await_rows(cluster, &[c], "(select * from log where id = 5)", "(5,b)")?;
    for table in TABLES {
        let found = c.application_sql(&format!("select id, v from {table} order by id"))?;
        ensure!(found == "1|b\n2|b\n3|b\n5|b", "{table}: {found}");
    }
    cluster.net.heal()?;
    await_all(cluster, &all, "(1,b) (2,b) (3,b) (5,b)")
}

fn skipped(cluster: &Cluster, all @ [a, _, c]: [&Node; 3]) -> Result<()> {
    c.sql_here("alter table public.picky add check (id > 0)")?;
    write_all(
        a,
        "insert into picky values (0); delete from picky; delete from $t where id = 5;
        insert into $t values (6, 'a'); update $t set id = 4 where id = 6",
    )?;
    await_all(cluster, &all, "(1,b) (2,b) (3,b) (4,a)")?;
    c.sql_here("alter table public.picky drop constraint picky_id_check")
        .map(drop)
}

/// The late delete must not hit the equal row that was inserted after it.
fn deleted_twice(cluster: &Cluster, all @ [a, b, _]: [&Node; 3]) -> Result<()> {
    cluster.net.isolate("a")?;
    write_all(a, "delete from $t where id > 2")?;
    write_all(
        b,
        "delete from $t where id > 2; insert into $t values (3, 'b')",
    )?;
    cluster.net.heal()?;
    a.application_sql("insert into picky values (1)")?;
    await_rows(cluster, &all, "picky", "(1)")?;
    accept_lost_writes(cluster, all)?;
    await_ok(cluster, &all)?;
    await_all(cluster, &all, "(1,b) (2,b) (3,b)")
}

fn updated_twice(cluster: &Cluster, all @ [a, b, c]: [&Node; 3]) -> Result<()> {
    cluster.net.isolate("a")?;
    write_all(
        a,
        "update $t set v = 'older' where id <> 2; delete from $t where id = 2",
    )?;
    write_all(
        b,
        "update $t set v = 'newer' where id <> 3; delete from $t where id = 3",
    )?;
    cluster.net.heal()?;
    await_diverged(cluster, &all, "public.log")?;
    let refused = c.ask(&["verify", "--repair", "log"])?;
    let text = String::from_utf8_lossy(&refused.stdout);
    ensure!(
        refused.status.code() == Some(2)
            && text.contains("id=1, v=older")
            && text.contains("--from"),
        "{text}"
    );
    c.order(&["verify", "--repair", "--from", "b", "log"])?;
    let lost = "select count(*) from pgaa.repairs where relation = 'public.log' and before ->> 'v' = 'older'";
    ensure!(a.sql(lost)? == "2");
    accept_lost_writes(cluster, all)?;
    await_all(cluster, &all, "(1,newer) (2,newer)")
}

fn damaged(cluster: &Cluster, all @ [a, b, c]: [&Node; 3]) -> Result<()> {
    a.sql_unsent(
        "delete from public.log where id = 1; delete from public.link where id = 1;
        insert into public.log select n / 2 from generate_series(1, 24000) n",
    )?;
    c.sql_unsent("insert into public.log values (2, 'newer'), (2, 'newer')")?;
    ensure!(b.ask_within(90, &["verify", "log"])?.status.code() == Some(2));
    let repaired = b.ask_within(90, &["verify", "--repair", "log", "link"])?;
    ensure!(repaired.status.success(), "{repaired:?}");
    await_all(cluster, &all, "(1,newer) (2,newer)")
}

/// The last transaction of a series with collisions changes a row that is newer than the first.
#[test]
fn a_change_behind_skipped_transactions_finds_its_row() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table log (id int, v text); create table account (id int primary key, mail int unique)",
        )?;
        a.application_sql("insert into account select i, i from generate_series(1, 9) i")?;
        crate::last_write::await_rows(cluster, &all, &[("(select count(*) from account)", "(9)")])?;
        cluster.net.isolate("b")?;
        b.sql_unsent("insert into account select -i, -i from generate_series(1, 4) i")?;
        for id in 1..=4 {
            c.application_sql(&format!("update account set mail = -id where id = {id}"))?;
        }
        a.application_sql("insert into log values (1, 'old')")?;
        await_rows(cluster, &[a, c], "log", "(1,old)")?;
        c.application_sql("update account set mail = 99 where id = 9; update log set v = 'new'")?;
        cluster.net.heal()?;
        await_rows(cluster, &all, "log", "(1,new)")
    })
}
