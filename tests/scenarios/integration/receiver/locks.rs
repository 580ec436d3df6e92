//! Lock waits, deadlocks and cancellations refuse no row.

use super::{ensure_stream_sufficed, play_with};
use crate::seconds;
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::session::{Session, sqlstate};
use std::thread::{self, sleep};

const ACCOUNTS: &str = "create table account (id int primary key, balance int); insert into account select generate_series(1, 3), 0";
const BALANCES: &str = "select balance from account order by id";
const WAITING_WORKERS: &str =
    "from pg_stat_activity where backend_type ~ '^pglogical apply' and wait_event_type = 'Lock'";

/// PostgreSQL would abort the worker, which closes the cycle after the client has made its only check.
#[test]
fn the_local_transaction_loses_a_deadlock() -> Result<()> {
    play_with(ACCOUNTS, |cluster, all @ [a, b]| {
        let (brake, client) = (Session::open(b)?, Session::open(b)?);
        brake.query("begin; select from account where id = 2 for update")?;
        client.query("begin; update account set balance = 100 where id = 3")?;
        a.application_sql("update account set balance = id")?;
        await_admin_answer(
            cluster,
            &[b],
            &format!("select count(*) {WAITING_WORKERS}"),
            "1",
        )?;
        let waiting =
            thread::spawn(move || client.query("update account set balance = 100 where id = 1"));
        sleep(seconds(2));
        drop(brake);
        let error = waiting
            .join()
            .unwrap()
            .err()
            .context("the client has won")?;
        ensure!(sqlstate(&error) == Some("40P01"), "{error:#}");
        await_answer(cluster, &all, BALANCES, "1 2 3")?;
        ensure_stream_sufficed(&all)
    })
}

#[test]
fn cancellations_and_timeouts_refuse_no_row() -> Result<()> {
    play_with(ACCOUNTS, |cluster, all @ [a, b]| {
        let lock = Session::open(b)?;
        lock.query("begin; select from account where id = 2 for update")?;
        a.application_sql("update account set balance = id")?;
        for _ in 0..5 {
            await_admin_answer(
                cluster,
                &[b],
                &format!("select pg_cancel_backend(pid) {WAITING_WORKERS}"),
                "t",
            )?;
        }
        ensure!(b.application_sql("select sum(balance) from account")? == "0");
        drop(lock);
        await_answer(cluster, &all, BALANCES, "1 2 3")?;

        a.application_sql(
            "create function impatient() returns trigger language plpgsql set lock_timeout = '10ms'
                 as 'begin perform pg_advisory_xact_lock(7); return new; end';
             create trigger impatient before update on account for each row execute function impatient();
             alter table account enable replica trigger impatient")?;
        let lock = Session::open(b)?;
        lock.query("select pg_advisory_lock(7)")?;
        a.application_sql("update account set balance = -id")?;
        sleep(seconds(6));
        drop(lock);
        await_answer(cluster, &all, BALANCES, "-1 -2 -3")?;
        ensure_stream_sufficed(&all)
    })
}

#[test]
fn a_migration_that_waits_for_a_reader_keeps_its_deferred_constraints() -> Result<()> {
    let schema = "create table list (id int primary key);
        create table item (id int primary key, place int unique deferrable initially deferred);
        insert into item select g, g from generate_series(1, 3000) as g";
    play_with(schema, |cluster, all @ [a, b]| {
        let reader = Session::open(b)?;
        reader.query("begin; table list")?;
        a.application_sql("alter table list add title text; update item set place = place + 1")?;
        sleep(seconds(15));
        drop(reader);
        cluster.await_schema_on(a, &all)?;
        ensure_stream_sufficed(&all)?;
        await_answer(
            cluster,
            &all,
            "select count(*) from item where place = id + 1",
            "3000",
        )
    })
}

#[test]
fn one_invalid_row_takes_no_renumbered_row_with_it() -> Result<()> {
    let schema =
        "create table item (id int primary key, place int unique deferrable initially deferred);
        insert into item select g, g from generate_series(1, 3000) as g";
    play_with(schema, |cluster, [a, b]| {
        b.sql_here("alter table item add check (id > 0)")?;
        b.stop_agent()?;
        a.application_sql(
            "insert into item values (0, 0); update item set place = place + 1 where id > 0",
        )?;
        await_answer(
            cluster,
            &[b],
            "select place - id, count(*) from item group by 1",
            "1|3000",
        )?;

        b.sql_unsent("insert into item values (5000, -1)")?;
        a.application_sql(
            "update item set place = place + 1 where id > 0; insert into item values (6000, -1)",
        )?;
        await_answer(
            cluster,
            &[b],
            "select place - id, count(*) from item group by 1 order by 1",
            "-5001|1 2|3000",
        )
    })
}

#[test]
fn a_concurrent_reindex_does_not_end_the_worker() -> Result<()> {
    let schema =
        "create table tag (id bigserial primary key, name uuid unique default gen_random_uuid())";
    play_with(schema, |cluster, all @ [a, b]| {
        let worker = "select pid from pg_stat_activity where backend_type ~ '^pglogical apply'";
        let before = b.sql(worker)?;
        let mut load = Load::default();
        load.repeat(
            a,
            ("tags", "insert into tag select from generate_series(1, 20)"),
            Rate::PerSecond(100),
        )?;
        let session = Session::open(b)?;
        for _ in 0..150 {
            session.query("reindex table concurrently tag")?;
        }
        load.stop()?;
        let count = a.application_sql("lock table tag; select count(*) from tag")?;
        await_answer(cluster, &all, "select count(*) from tag", &count)?;
        ensure!(
            count != "0" && b.sql(worker)? == before,
            "the worker has restarted"
        );
        ensure_stream_sufficed(&all)
    })
}
