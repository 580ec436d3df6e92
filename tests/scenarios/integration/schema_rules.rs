//! Schema changes that another node could not run as they are: they are refused with a hint, or run all the same.

use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::scenario::play;
use std::thread;

/// The servers of a test share their files, so one only says that it has others. `.ci/major-upgrade` has real ones.
#[test]
fn what_the_server_of_a_member_can_not_run_is_refused() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        let having = "select count(*) from pgaa.server where extensions ? 'hstore'";
        await_admin_answer(cluster, &cluster.all(), having, "2")?;
        b.sql("update pgaa.server set extensions = extensions - 'hstore' where name = 'b'")?;
        await_admin_answer(cluster, &cluster.all(), having, "1")?;
        a.refuses("create extension hstore", "hstore is not installed on b")?;
        b.sql("update pgaa.server set installed_at = '-infinity' where name = 'b'")?;
        await_admin_answer(cluster, &cluster.all(), having, "2")?;
        cluster.change_schema("create extension hstore version '1.7'; alter extension hstore update; create extension citext")?;
        let log = b.order(&["schema", "log"])?;
        for wanted in [
            "hstore update TO '1.",
            "citext VERSION '1.",
            "a  app  (on a, b)",
        ] {
            ensure!(log.contains(wanted), "{log}");
        }
        a.sql_unsent("update pgaa.server set major = 14 where name = 'b'")?;
        a.refuses("create table newer (id int)", "while b runs PostgreSQL 14")?;
        a.application_sql("create temp table mine (id int); alter table mine add x int")?;
        b.application_sql("create table older (id int)")?;
        cluster.await_schema(b)
    })
}

#[test]
fn the_second_of_two_migrations_is_told_of_the_first() -> Result<()> {
    play(2, |cluster| {
        let [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table work (id int primary key, size int)")?;
        // PostgreSQL itself would create a second constraint.
        let migration =
            "select pg_advisory_lock(7); alter table work add check (size > 0); select pg_sleep(6)";
        thread::scope(|scope| {
            let first = scope.spawn(|| a.application_sql(migration));
            await_lock(cluster, a)?;
            let second = scope.spawn(|| b.refuses(migration, "the same migration runs there"));
            cluster.eventually(seconds(30), "status says for whom it waits", |_| {
                b.tells("schema_queued", "is being changed on a")
            })?;
            first.join().expect("it does not panic")?;
            second.join().expect("it does not panic")
        })?;
        await_admin_answer(
            cluster,
            &cluster.all(),
            "select count(*) from pg_constraint where conrelid = 'public.work'::regclass",
            "2",
        )
    })
}

fn await_lock(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.eventually(seconds(30), "the first migration runs", |_| {
        let found = node.sql("select count(*) from pg_locks where relation = 'public.work'::regclass and mode = 'AccessExclusiveLock'")?;
        ensure!(found == "1", "it has no lock");
        Ok(())
    })?;
    Ok(())
}

#[test]
fn a_right_that_another_node_revokes_meanwhile_stops_no_stream() -> Result<()> {
    play(3, |cluster| {
        let [a, _, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.administer(&format!(
            "create role keeper; alter database {DATABASE} owner to keeper; grant create on database {DATABASE} to app;
             create role team; grant team to app; create schema shared authorization team"
        ))?;
        let owner = "select datdba::regrole from pg_database where datname = current_database()";
        await_admin_answer(cluster, &cluster.all(), owner, "keeper")?;
        cluster.net.isolate("c")?;
        c.sql(&format!(
            "revoke team from app; revoke create on database {DATABASE} from app"
        ))?;
        a.application_sql(
            "set search_path = shared; create table work (id int primary key); create schema own",
        )?;
        let log = a.order(&["schema", "log"])?;
        ensure!(log.contains("no answer from c"), "{log}");
        cluster.net.heal()?;
        cluster.await_schema_within(seconds(60), a)?;
        let rights = "select pg_has_role('app', 'team', 'member'), has_database_privilege('app', current_database(), 'create'),
                             to_regclass('shared.work'), to_regnamespace('own')";
        await_admin_answer(cluster, &cluster.all(), rights, "f|f|shared.work|own")
    })
}

#[test]
fn status_names_a_prepared_transaction_that_keeps_the_lease() -> Result<()> {
    play(1, |cluster| {
        let [a] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.amend("postgresql.conf", "max_prepared_transactions = 1\n")?;
        a.stop_postgres()?;
        a.start_postgres()?;
        cluster.eventually(seconds(60), "a change is prepared", |_| {
            a.application_sql("begin; create table work (id int); prepare transaction 'night'")
                .map(drop)
        })?;
        cluster.eventually(seconds(90), "status names it", |_| {
            a.tells("schema_lease", "the prepared transaction 'night'")
        })?;
        Ok(())
    })
}
