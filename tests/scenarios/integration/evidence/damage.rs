//! Rows that one node's disk has lost come back from the others.

use crate::home::{HOME_MODE, await_home};
use crate::keyless::await_ok;
use crate::resync::was_recreated;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds, spool};
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, run};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::server::SERVER_BIN;
use std::fs::File;
use std::os::unix::fs::FileExt;

const FILL: &str = "insert into item select n, md5(n::text) from generate_series(1, 1000) as n";
const INTACT: &str = "select count(*) from item where body = md5(id::text)";

/// Overwrites a part of the first page of `item`, and of the large values of `file`.
fn damage(cluster: &Cluster, node: &Node, members: &[&Node]) -> Result<()> {
    let has_checksums = node.sql("show data_checksums")? == "on";
    let files = node.sql("select pg_relation_filepath('item') union select pg_relation_filepath(reltoastrelid) from pg_class where relname = 'file'")?;
    node.stop_postgres()?;
    if !has_checksums {
        run(as_server(format!("{SERVER_BIN}/pg_checksums"))
            .args(["--enable", "--no-sync"])
            .arg(node.data_directory()))?;
    }
    for file in files.lines() {
        File::options()
            .write(true)
            .open(node.data_directory().join(file))?
            .write_all_at(&[7; 512], 4096)?;
    }
    node.start_postgres()?;
    cluster.eventually(RECOVERY_MAX, "it is back", |it| it.assembled_among(members))?;
    node.refuses(INTACT, "invalid page")
}

/// The procedure of `docs/nodes.md`.
fn heal(settings: &str) -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = spool::start(cluster, settings)?;
        a.application_sql(&format!(
            "{FILL}; create table file (id serial primary key, body text); insert into file (body) select string_agg(body, '') from item"
        ))?;
        a.sql("select pg_create_logical_replication_slot('warehouse', 'test_decoding')")?;
        await_answer(cluster, &all, INTACT, "1000")?;
        damage(cluster, a, &all)?;
        cluster.eventually(seconds(60), "the others know", |_| {
            b.tells("member_problem", "pages_damaged")
        })?;

        b.sql_unsent_unfenced("insert into blocker values (1)")?;
        let repair = b.ask(&["verify", "--repair", "--from", a.name(), "blocker"])?;
        ensure!(
            String::from_utf8(repair.stdout)?.contains("damaged") && b.sql("table blocker")? == "1"
        );
        b.sql_unsent_unfenced("delete from blocker")?;
        b.order(&["verify", "blocker"])?;

        c.stop_postgres()?;
        cluster.eventually(seconds(60), "it is noticed", |_| {
            a.tells("member_problem", c.name())
        })?;
        ensure!(
            a.order(&["node", "reinit", a.name()]).is_err(),
            "a member may lack its changes"
        );
        c.start_postgres()?;
        cluster.await_assembly(RECOVERY_MAX)?;

        cluster.eventually(seconds(60), "it knows that all members are back", |_| {
            a.order(&["node", "reinit", a.name()]).map(drop)
        })?;
        was_recreated(cluster, a)?;
        await_answer(cluster, &all, INTACT, "1000")?;
        if !settings.is_empty() {
            await_home(cluster, &all)?;
            cluster.eventually(seconds(60), "it is the home", |_| {
                a.order(&["home", "move", a.name()]).map(drop)
            })?;
        }
        a.application_sql("insert into file (body) select body from file")?;
        await_answer(cluster, &all, "select sum(length(body)) from file", "64000")?;
        a.tells("consumer_stale", "warehouse")?;
        a.sql("select pg_drop_replication_slot('warehouse')")?;
        await_ok(cluster, &all)
    })
}

#[test]
fn a_damaged_node_is_copied_again() -> Result<()> {
    heal("")
}

#[test]
fn a_damaged_home_is_copied_again() -> Result<()> {
    heal(HOME_MODE)
}

#[test]
fn a_new_node_copies_from_the_healthy_member() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        for node in all {
            node.configure_agent(&cluster.config(2))?;
        }
        let mut members = [a, b];
        cluster.boot(&members)?;
        cluster.eventually(ASSEMBLY_MAX, "two are a mesh", |it| {
            it.assembled_among(&members)
        })?;
        a.application_sql(&format!(
            "create table item (id int primary key, body text); {FILL}"
        ))?;
        await_answer(cluster, &members, INTACT, "1000")?;
        // The lowest ID is the first choice.
        members.sort_by_key(|it| it.status().map(|report| report.answered_by.node).ok());
        let [damaged, healthy] = members;
        damage(cluster, damaged, &members)?;
        cluster.eventually(seconds(60), "the other knows", |_| {
            healthy.tells("member_problem", "pages_damaged")
        })?;
        cluster.boot(&[c])?;
        cluster.await_assembly(seconds(120))?;
        await_answer(cluster, &[c], INTACT, "1000")
    })
}

#[test]
fn without_a_known_delete_rows_are_restored_with_one_incident() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, _] = spool::start(cluster, "")?;
        a.application_sql(FILL)?;
        await_answer(cluster, &all, INTACT, "1000")?;
        cluster.eventually(seconds(30), "the slot is dropped", |_| {
            a.sql("select pg_drop_replication_slot('pgaa_deletes')")
                .map(drop)
        })?;
        await_admin_answer(
            cluster,
            &[a],
            "select count(since) from pgaa.deletes_known",
            "1",
        )?;
        for (checker, lost) in [(a, "id <= 100"), (b, "id > 900")] {
            a.sql_unsent(&format!("delete from item where {lost}"))?;
            checker.ask(&["verify", "--repair", "item"])?;
            await_answer(cluster, &all, INTACT, "1000")?;
        }
        await_admin_answer(
            cluster,
            &all,
            "select kind, relation from pgaa.open_incidents()",
            "restored|public.item",
        )?;
        cluster.eventually(seconds(30), "status asks", |_| {
            b.tells("rows_restored", ": 1")
        })?;
        b.order(&["conflict", "accept", "--all"])?;
        await_ok(cluster, &all)
    })
}

#[test]
fn a_bulk_delete_is_no_evidence_against_the_other_rows_of_its_table() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = spool::start(cluster, "")?;
        b.application_sql(FILL)?;
        a.application_sql(
            "insert into item select n, md5(n::text) from generate_series(1001, 102100) as n",
        )?;
        await_answer(cluster, &all, INTACT, "102100")?;
        // Each loses rows that it has written.
        b.sql_unsent("delete from item where id <= 100")?;
        a.sql_unsent("delete from item where id between 1001 and 1100")?;
        a.application_sql("delete from item where id > 2000")?;
        a.ask_within(120, &["verify", "--repair", "item"])?;
        await_answer(cluster, &all, INTACT, "2000")?;
        ensure!(a.sql("select count(since) from pgaa.deletes_known")? == "0");
        Ok(())
    })
}
