//! Servers that have used more than 2³² transaction IDs, or can assign no more.

use crate::home::{HOME_MODE, await_home};
use crate::judge::wrap_around;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server, run};
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::{play, play_unstarted};
use pgaa_harness::server::SERVER_BIN;

const SCHEMA: &str = "create table profile (id int primary key, town text, mood text);
    comment on table profile is '@merge(columns)'; insert into profile values (1, 'first', 'first');
    create table hits (id int primary key, n int not null, last text); comment on column hits.n is '@merge(add)'";

#[test]
fn rows_that_vacuum_has_frozen_during_a_partition_are_merged() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        wrap_around(cluster)?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(SCHEMA)?;
        cluster.net.cut("a", "b")?;
        b.application_sql("update profile set town = 'earlier', mood = 'earlier'; insert into hits values (1, 1, 'earlier')")?;
        a.application_sql(
            "update profile set town = 'later'; insert into hits values (1, 10, 'later')",
        )?;
        for node in all {
            node.application_sql("vacuum (full, freeze) profile, hits")?;
        }
        cluster.net.heal()?;
        await_answer(
            cluster,
            &all,
            "select town, mood, n, last from profile, hits",
            "later|earlier|11|later",
        )?;
        for node in all {
            ensure!(node.sql("select count(*) from pgaa.repairs")? == "0");
        }
        Ok(())
    })
}

#[test]
fn an_older_delete_does_not_remove_a_row_that_vacuum_has_frozen() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        wrap_around(cluster)?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table note (id int primary key, body text); insert into note values (1, 'first'), (2, 'first'), (3, 'first')")?;
        cluster.net.cut("a", "b")?;
        b.application_sql("update note set body = 'earlier' where id = 3")?;
        b.application_sql("delete from note")?;
        a.application_sql("update note set body = 'later' where id <> 2")?;
        // A heartbeat in progress may hold the horizon back.
        for _ in 0..2 {
            a.application_sql("vacuum (freeze) note")?;
        }
        cluster.net.heal()?;
        await_answer(
            cluster,
            &all,
            "select id, body from note order by id",
            "1|later 3|later",
        )
    })
}

#[test]
fn an_older_delete_does_not_win_after_all_databases_were_frozen() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, _] = cluster.each()?;
        freeze_before_an_older_delete_arrives(cluster, "select")?;
        a.start_agent()?;
        await_answer(cluster, &all, "table note", "1|later")
    })
}

#[test]
fn a_delete_of_a_row_whose_commit_time_is_gone_is_an_incident() -> Result<()> {
    // As after so many transactions that vacuum can't wait any longer.
    const UNPROTECTED: &str = "create or replace function pgaa.is_member_behind() returns boolean language sql return false";
    with_row_locks(|| {
        play(2, |cluster| {
            let [a, _] = cluster.each()?;
            freeze_before_an_older_delete_arrives(cluster, UNPROTECTED)?;
            a.start_agent()?;
            let is_shown = |_: &Cluster| {
                let id = a.sql("select id from pgaa.incident where kind = 'conflict'")?;
                let shown = a.order(&["conflict", "show", &id])?;
                ensure!(shown.contains(r#""body":"later""#), "{shown}");
                ensure!(a.application_sql("table note")?.is_empty());
                Ok(())
            };
            cluster
                .eventually(RECOVERY_MAX, "an incident has the row", is_shown)
                .map(drop)
        })
    })
}

/// B deletes a row, and A updates it. B gets the update, so no slot on A retains its commit time. A's agent stays stopped.
fn freeze_before_an_older_delete_arrives(cluster: &Cluster, preparation: &str) -> Result<()> {
    let [a, b] = cluster.each()?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    cluster.change_schema("create table note (id int primary key, body text); insert into note values (1, 'first'), (2, 'first')")?;
    a.sql_in(
        "postgres",
        "alter database template0 allow_connections true",
    )?;
    a.stop_agent()?;
    a.sql_here(preparation)?;
    a.sql(
        "select pglogical.alter_subscription_disable(sub_name, true) from pglogical.subscription",
    )?;
    b.application_sql("delete from note")?;
    let writer = a.application_sql("update note set body = 'later' where id = 1 returning xmin")?;
    // Without its slots' help, which ends when their readers have passed the update.
    cluster.eventually(RECOVERY_MAX, "the slots have passed it", |_| {
            a.sql("select pg_current_xact_id(); checkpoint")?;
            a.sql("select pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) from pg_replication_slots where not active")?;
            let passed = format!("select bool_and(age(catalog_xmin) < age('{writer}'::xid)) from pg_replication_slots");
            ensure!(a.sql(&passed)? == "t");
            ensure!(a.sql("select max(sent_at) < now() - interval '3 s' from pgaa.heartbeat")? == "t");
            Ok(())
        })?;
    for command in ["vacuum freeze", "vacuum (full, freeze)"] {
        for database in ["template0", "template1", "postgres", "shop"] {
            a.sql_in(database, command)?;
        }
    }
    Ok(())
}

#[test]
fn a_home_that_is_out_of_transaction_ids_is_replaced() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [old, b, c] = cluster.each()?;
        all.iter().try_for_each(|it| it.amend_agent(HOME_MODE))?;
        cluster.provision(&[old])?;
        old.start_postgres()?;
        // It keeps vacuum from freezing.
        let forgotten = "select pg_create_logical_replication_slot('forgotten', 'pgoutput')";
        let mut psql = as_server(format!("{SERVER_BIN}/psql"));
        psql.args(["-Xc", forgotten, "-h"])
            .arg(old.socket_directory());
        let psql = std::cell::RefCell::new(psql);
        cluster.eventually(ASSEMBLY_MAX, "it has the slot", |_| {
            run(&mut psql.borrow_mut()).map(drop)
        })?;
        old.stop_postgres()?;
        let next_id = (65_444 * 32_768).to_string();
        run(as_server(format!("{SERVER_BIN}/pg_resetwal"))
            .args(["-x", &next_id])
            .arg(old.data_directory()))?;
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.eventually(RECOVERY_MAX, "it is the home", |_| {
            old.order(&["home", "move", old.name()]).map(drop)
        })?;
        old.application_sql("create table note (id int primary key); insert into note values (1)")?;
        let quiet = "set client_min_messages = error";
        let waste = "do $$ begin loop perform pg_current_xact_id(); rollback; end loop; end $$";
        let mut psql = as_server(format!("{SERVER_BIN}/psql"));
        let refusal = run(psql
            .args(["-Xc", quiet, "-c", waste, "-h"])
            .arg(old.socket_directory()));
        ensure!(
            refusal
                .as_ref()
                .is_err_and(|it| format!("{it:#}").contains("wraparound")),
            "{refusal:?}"
        );
        await_home(cluster, &[b, c])?.application_sql("insert into note values (2)")?;
        await_answer(cluster, &[b, c], "select sum(id) from note", "3")
    })
}
