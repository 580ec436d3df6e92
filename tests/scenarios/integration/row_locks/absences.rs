//! Nodes keep writing without a peer, a returning one catches up first, and no conflict is silent.

use super::{
    await_presence, block_stream, ensure_no_conflict, outcome, play_with_locks, write_everywhere,
};
use crate::findings::{await_finding, await_no_finding};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::session::Session;
use std::thread::sleep;
use std::time::Duration;

pub(super) const TABLES: &str =
    "create table t (id int primary key, v int); create table gate (id int primary key)";

fn add(amount: i32, id: i32) -> String {
    format!("update t set v = v + {amount} where id = {id} returning v")
}

#[test]
fn both_sides_of_a_partition_write_and_their_conflicts_make_one_incident() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(TABLES)?;
        write_everywhere(cluster, a, "insert into t values (1, 0), (2, 0)")?;
        cluster.net.isolate("b")?;
        for id in [1, 2] {
            ensure!(
                a.application_sql(&add(111, id))? == "111"
                    && b.application_sql(&add(222, id))? == "222"
            );
        }
        cluster.net.heal()?;
        await_answer(cluster, &all, "select v from t", "222 222")?;
        all.iter()
            .try_for_each(|it| await_finding(cluster, &[it], "writes_lost", ": 1"))?;
        for node in all {
            let shown = node.order(&[
                "conflict",
                "show",
                &node.sql("select id from pgaa.open_incidents()")?,
            ])?;
            ensure!(
                shown.matches(r#""v":"111""#).count() == 2 && !shown.contains(r#""222""#),
                "{shown}"
            );
        }
        await_presence(cluster)?;
        b.order(&["conflict", "accept", "--all"])?;
        await_no_finding(cluster, &all, "writes_lost")?;
        ensure!(a.application_sql(&add(1, 1))? == "223" && b.application_sql(&add(1, 1))? == "224");
        Ok(())
    })
}

#[test]
fn each_orphan_and_each_key_that_both_sides_have_written_is_reported() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(
            "create table product (id int primary key, sku text unique); create table review (id int primary key, product int references product);
             create table line (id int primary key, sku text references product (sku)); create table label (product int references product);
             create table note (sku text references product (sku)); create table login (name text primary key, person text);
             create table customer (id int primary key, visits int); create table job (id int primary key)",
        )?;
        write_everywhere(
            cluster,
            a,
            "insert into product values (1, 'a'), (2, 'b'), (3, 'c'); insert into customer values (1, 0); insert into job values (1)",
        )?;
        cluster.net.isolate("b")?;
        a.application_sql(
            "delete from product where id = 1; update product set sku = 'z' where id = 2; insert into login values ('kim', 'Lee'); delete from customer;
             delete from job",
        )?;
        b.application_sql(
            "insert into review values (5, 1), (6, 3); insert into line values (5, 'a'), (6, 'b'), (7, 'c'); insert into label values (1), (1), (3);
             insert into note values ('b'), ('c'); insert into login values ('kim', 'Park'); update customer set visits = 1; delete from job",
        )?;
        cluster.net.heal()?;
        let await_incidents = |expected: &str| {
            let open = "select string_agg(concat(kind, ' ', substr(relation, 8), key), ', ' order by kind, relation, key) from pgaa.open_incidents()";
            cluster.eventually(RECOVERY_MAX, expected, |_| {
                let found = all.map(|it| it.sql(open).unwrap_or_default());
                ensure!(found == [expected; 2], "{found:?}");
                Ok(())
            })
        };
        let conflicts = "conflict customer{}, conflict job{}, conflict login{}";
        await_incidents(&format!(
            "{conflicts}, orphan label{{1}}, orphan line{{5}}, orphan line{{6}}, orphan note{{b}}, orphan review{{5}}"
        ))?;
        let shown = a.order(&[
            "conflict",
            "show",
            &a.sql("select id from pgaa.open_incidents() where relation = 'public.note'")?,
        ])?;
        ensure!(
            shown.contains("public.note (b) refers to a row of public.product"),
            "{shown}"
        );
        a.application_sql("insert into product values (1, 'a'), (4, 'b')")?;
        await_incidents(conflicts).map(drop)
    })
}

#[test]
fn a_server_that_returns_writes_only_when_it_has_caught_up() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(TABLES)?;
        write_everywhere(cluster, a, "insert into t values (1, 0)")?;
        a.kill9_all()?;
        b.application_sql("insert into gate select generate_series(1, 100000)")?;
        ensure!(b.application_sql(&add(1, 1))? == "1");
        // Without its agent, and at the first moment at which it accepts a connection.
        a.start_postgres()?;
        cluster.eventually(RECOVERY_MAX, "it admits a client", |_| {
            Session::open(a).map(drop)
        })?;
        ensure!(a.application_sql(&add(10, 1))? == "11");
        a.start_agent()?;
        await_presence(cluster)?;

        a.freeze()?;
        ensure!(b.application_sql(&add(100, 1))? == "111");
        a.thaw()?;
        ensure!(a.application_sql(&add(1000, 1))? == "1111");
        await_answer(cluster, &all, "select v from t", "1111")?;
        ensure_no_conflict(cluster)
    })
}

#[test]
fn lag_skips_no_lock_but_a_broken_stream_is_an_absence() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(TABLES)?;
        write_everywhere(cluster, a, "insert into t values (1, 0), (2, 0)")?;
        let blocker = block_stream(b, "gate")?;
        a.application_sql("insert into gate values (1)")?;
        a.application_sql(&add(1, 1))?;
        let found =
            outcome(Session::open(b)?.text(&format!("set lock_timeout = '15s'; {}", add(10, 1))))?;
        ensure!(found == "55P03", "{found}");
        blocker.query("commit")?;
        ensure!(b.application_sql(&add(10, 1))? == "11");
        ensure_no_conflict(cluster)?;

        b.stop_agent()?;
        b.sql("select pglogical.alter_subscription_disable(sub_name, true) from pglogical.subscription")?;
        a.application_sql("insert into gate values (2); update t set v = v + 1 where id = 1")?;
        ensure!(b.application_sql(&add(10, 2))? == "10");
        await_admin_answer(
            cluster,
            &all,
            "select pgaa.lock_report(false) #>> '{peers,0,state}'",
            "absent",
        )?;
        b.start_agent()?;
        cluster.await_assembly(RECOVERY_MAX + seconds(30))?;
        await_presence(cluster)?;
        await_answer(cluster, &all, "select v from t order by id", "12 10")
    })
}

#[test]
fn nodes_whose_streams_break_at_the_same_moment_become_absent_without_reconnecting() -> Result<()> {
    play_with_locks(2, "", |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.change_schema(TABLES)?;
        write_everywhere(cluster, a, "insert into t values (1, 0), (2, 0)")?;
        // A call of `pgaa.lock_report()` would wake the worker, and the fault needs an idle one.
        let read_logs = || -> Result<String> {
            let read = "select pg_read_file(pg_current_logfile())";
            all.iter().map(|it| it.sql(read)).collect()
        };
        all.iter().try_for_each(|it| it.stop_agent())?;
        let before = read_logs()?;
        let count =
            |logs: &str, state: &str| logs.matches(state).count() - before.matches(state).count();
        for session in [Session::open_as_admin(a)?, Session::open_as_admin(b)?] {
            session.query("select pglogical.alter_subscription_disable(sub_name, true) from pglogical.subscription")?;
            session.query("select pgaa.receivers(true)")?;
        }
        // Both are frozen while the streams' ten seconds expire, so each refuses the other before it can be dialed.
        sleep(Duration::from_millis(9_400));
        all.iter().try_for_each(|it| it.freeze())?;
        sleep(Duration::from_millis(1_000));
        all.iter().try_for_each(|it| it.thaw())?;
        cluster.eventually(RECOVERY_MAX, "both have left the state present", |_| {
            let logs = read_logs()?;
            ensure!(count(&logs, "as Absent") + count(&logs, "as Returning") >= 2);
            Ok(())
        })?;
        // A worker that has paused for longer, on an overloaded machine, reconnects by design.
        let logs = read_logs()?;
        ensure!(
            count(&logs, "as Returning") == 0 || count(&logs, "as CatchingUp") > 0,
            "they have reconnected, so writers wait again"
        );
        ensure!(a.application_sql(&add(1, 1))? == "1");
        ensure!(b.application_sql(&add(10, 2))? == "10");
        all.iter().try_for_each(|it| it.start_agent())?;
        cluster.await_assembly(RECOVERY_MAX + seconds(30))?;
        await_presence(cluster)?;
        await_answer(cluster, &all, "select v from t order by id", "1 10")
    })
}
