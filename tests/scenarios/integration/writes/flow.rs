//! Commits are delayed while a member that applies them falls behind, and only then.

use super::play_with;
use crate::seconds;
use anyhow::{Result, ensure};
use pgaa_core::replication::flow::FlowReport;
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::load::{Load, Rate};
use pgaa_harness::node::Node;
use std::thread::sleep;

const SCHEMA: &str =
    "create table event (id bigserial primary key, at timestamptz default clock_timestamp())";

/// The node applies at most 50 rows a second, however fast the machine is.
const SLOW_TRIGGER: &str = "
    create function public.slow() returns trigger language plpgsql as 'begin perform pg_sleep(0.02); return new; end';
    create trigger slow before insert on public.event for each row execute function public.slow();
    alter table public.event enable replica trigger slow";

fn await_flow(
    cluster: &Cluster,
    node: &Node,
    what: &str,
    holds: impl Fn(&FlowReport) -> bool,
) -> Result<()> {
    let check = |_: &Cluster| {
        let flow = node.status()?.flow;
        ensure!(holds(&flow), "{flow:?}");
        Ok(())
    };
    cluster.eventually(seconds(60), what, check).map(drop)
}

fn rows(node: &Node) -> Result<i64> {
    Ok(node.sql("select count(*) from event")?.parse()?)
}

/// With an explicit limit, even a minority delays commits.
fn set_limit(cluster: &Cluster, node: &Node) -> Result<()> {
    node.order(&["config", "set", "durability.max_lag_s=3"])?;
    cluster.await_assembly(crate::ASSEMBLY_MAX).map(drop)
}

#[test]
fn by_default_a_slow_minority_falls_behind_and_leaves_the_load_balancer() -> Result<()> {
    play_with(SCHEMA, |cluster, all @ [a, _, c]| {
        c.sql_here(SLOW_TRIGGER)?;
        let mut load = Load::default();
        load.repeat(
            a,
            ("insert", "insert into event default values;"),
            Rate::PerSecond(150),
        )?;
        cluster.eventually(seconds(60), "it is left behind", |_| {
            ensure!(
                c.status()?.node.withheld.is_some()
                    && a.status()?.flow.delay_us == 0
                    && rows(a)? > rows(c)? + 600
            );
            a.tells("member_left_behind", "c applies")
        })?;
        load.stop()?;
        cluster.eventually(seconds(120), "it is back", |_| {
            ensure!(c.status()?.node.withheld.is_none());
            Ok(())
        })?;
        await_answer(
            cluster,
            &all,
            "select count(*) from event",
            &rows(a)?.to_string(),
        )
    })
}

#[test]
fn a_slow_member_delays_commits_and_a_stuck_one_does_not() -> Result<()> {
    play_with(SCHEMA, |cluster, all @ [a, _, c]| {
        c.sql_here(SLOW_TRIGGER)?;
        await_flow(cluster, a, "a new mesh has flow control", |it| {
            it.max_lag_s == 3
        })?;
        set_limit(cluster, a)?;
        let mut load = Load::default();
        load.repeat(
            a,
            ("insert", "insert into event default values;"),
            Rate::PerSecond(200),
        )?;
        let is_delayed = |it: &FlowReport| it.cause.as_deref() == Some("c") && it.delay_us > 0;
        await_flow(cluster, a, "c delays commits", is_delayed)?;
        cluster.eventually(seconds(30), "status says so", |_| {
            a.tells("writes_delayed", "because c can't")
        })?;
        let applied = rows(c)? + 600;
        cluster.eventually(
            seconds(120),
            "c has applied 600 more rows, and lacks few",
            |_| {
                let (here, there) = (rows(a)?, rows(c)?);
                ensure!(
                    there > applied && here - there < 3 * 50,
                    "{there} of {here}"
                );
                Ok(())
            },
        )?;
        let locks = "select count(*) from pg_stat_activity as s join pg_locks as l using (pid)
                      where s.usename = 'app' and s.wait_event = 'Extension' and l.locktype = 'transactionid'
                        and (select count(*) > 0 from event where xmin = l.transactionid)";
        ensure!(a.sql(locks)? == "0", "a delayed commit holds its locks");

        c.sql_here("create or replace function public.slow() returns trigger language plpgsql as 'begin perform pg_sleep(600); return new; end'")?;
        await_flow(cluster, a, "c is stuck, and delays nobody", |it| {
            it.delay_us == 0
        })?;
        for _ in 0..5 {
            sleep(seconds(1));
            ensure!(a.status()?.flow.delay_us == 0);
        }
        c.sql_here("create or replace function public.slow() returns trigger language plpgsql as 'begin return new; end'")?;
        c.sql("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'")?;
        load.stop()?;
        a.order(&["config", "set", "durability.max_lag_s=0"])?;
        await_flow(cluster, a, "it is turned off", |it| it.max_lag_s == 0)?;
        await_answer(
            cluster,
            &all,
            "select count(*) from event",
            &rows(a)?.to_string(),
        )
    })
}

/// Each transaction of `cause` takes c about a fifth of a second.
fn only_the_cause_is_delayed(cluster: &Cluster, [a, _, c]: [&Node; 3], cause: &str) -> Result<()> {
    set_limit(cluster, a)?;
    let mut load = Load::default();
    load.repeat(a, ("cause", cause), Rate::PerSecond(20))?;
    load.repeat(
        a,
        ("insert", "insert into event default values;"),
        Rate::PerSecond(100),
    )?;
    await_flow(cluster, a, "c delays commits", |it| it.delay_us > 0)?;
    // A delayed session waits for this event, so samples of it show who is delayed without measuring a time.
    let samples = "create temp table sample (is_cause bool); do $$ begin for i in 1..300 loop
            perform pg_stat_clear_snapshot(), pg_sleep(0.01);
            insert into sample select query !~ 'event' from pg_stat_activity where usename = 'app' and wait_event = 'Extension';
        end loop; end $$; select count(*) filter (where is_cause), count(*) filter (where not is_cause) from sample";
    cluster.eventually(seconds(60), "only the cause is delayed", |_| {
        let counts = a.sql(samples)?;
        let (causes, others) = counts.split_once('|').unwrap_or_default();
        ensure!(
            causes.parse::<u32>()? > 300 && others.parse::<u32>()? < 30,
            "{counts}"
        );
        Ok(())
    })?;
    load.stop()?;
    c.sql(
        "select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'pgbench'",
    )?;
    await_answer(
        cluster,
        &[c],
        "select count(*) from event",
        &rows(a)?.to_string(),
    )
}

#[test]
fn a_row_lock_on_a_member_delays_only_the_writers_of_that_table() -> Result<()> {
    let schema = format!(
        "{SCHEMA}; create table hot (id int primary key, n int); insert into hot values (1, 0)"
    );
    play_with(&schema, |cluster, all @ [_, _, c]| {
        let mut locks = Load::default();
        let lock = "begin; select from hot for update; select pg_sleep(0.2); commit;";
        locks.repeat(c, ("lock", lock), Rate::PerSecond(1000))?;
        only_the_cause_is_delayed(cluster, all, "update hot set n = n + 1;")
    })
}

#[test]
fn a_small_commit_does_not_pay_for_a_prepared_batch() -> Result<()> {
    let schema = format!("{SCHEMA}; create table batch (id bigserial primary key)");
    play_with(&schema, |cluster, all @ [a, _, c]| {
        a.sql("alter system set max_prepared_transactions = 4")?;
        a.stop_postgres()?;
        a.start_postgres()?;
        cluster.await_assembly(crate::ASSEMBLY_MAX)?;
        c.sql_here(
            &SLOW_TRIGGER
                .replace("public.event", "public.batch")
                .replace("0.02", "0.004"),
        )?;
        let batch = "begin; insert into batch select from generate_series(1, 40);
            prepare transaction 'batch:client_id'; commit prepared 'batch:client_id';";
        only_the_cause_is_delayed(cluster, all, batch)
    })
}
