//! Maintenance that rewrites files or takes strong locks.

use super::{NOTE, NOTES, await_event, await_row, has_event, play_on};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::administrator::{self, LOCAL, REPLICATED, tool};
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::run;
use pgaa_harness::session::Session;

#[test]
fn a_lagging_node_gets_what_was_written_before_each_kind_of_maintenance() -> Result<()> {
    play_on(3, NOTE, |cluster, all @ [a, _, c]| {
        administrator::prepare(a)?;
        a.sql("create extension pg_repack")?;
        c.stop_postgres()?;
        for (number, task) in LOCAL.iter().chain(&REPLICATED).enumerate() {
            a.application_sql(&format!(
                "insert into note values ({number}); create table t{number} as select 1 as n"
            ))?;
            task.complete(a)?;
        }
        let files = "select pg_relation_filenode('public.note') union all select pg_relation_filenode('pgaa.schema_change')";
        let before = a.sql(files)?;
        run(tool(a, "pg_repack").env_remove("PGAPPNAME"))?;
        let after = a.sql(files)?;
        ensure!(
            before != after && before.lines().last() == after.lines().last(),
            "{before}, then {after}"
        );
        c.start_postgres()?;
        await_answer(
            cluster,
            &all,
            "select count(*), (table t0), (table t18) from note",
            "19|1|1",
        )?;
        cluster.await_assembly(RECOVERY_MAX).map(drop)
    })
}

#[test]
fn a_worker_that_waits_for_causal_order_holds_no_lock() -> Result<()> {
    play_on(
        3,
        &format!("{NOTE}; create table held (id int primary key)"),
        |cluster, all @ [a, b, c]| {
            let lock = Session::open(c)?;
            lock.query("begin; lock held")?;
            a.application_sql("insert into held values (1)")?;
            await_answer(cluster, &[b], "table held", "1")?;
            b.application_sql("insert into note values (1)")?;
            await_row(cluster, c, "select from pg_stat_activity where query like 'waiting for%' and backend_xmin is null
            and pid not in (select pid from pg_locks)")?;
            // A long lock on a table, as by VACUUM FULL, doesn't make the server look down.
            for _ in 0..12 {
                ensure!(c.status()?.node.state == NodeState::Ready);
                c.sql("select pg_current_xact_id(), pg_sleep(1)")?;
            }
            c.tells("edge_waiting", "changes of a")?;
            drop(lock);
            await_answer(cluster, &all, NOTES, "1")
        },
    )
}

#[test]
fn a_truncate_behind_a_dump_lets_readers_through_and_ends_the_dump() -> Result<()> {
    play_on(
        2,
        &format!("{NOTE}; insert into note values (1)"),
        |cluster, all @ [a, b]| {
            let dump = Session::open(b)?;
            dump.query(
                "begin isolation level repeatable read read only; lock note in access share mode",
            )?;
            a.application_sql("truncate note; insert into note values (2)")?;
            cluster.eventually(seconds(30), "status names the wait", |_| {
                b.tells("schema_waits", "a TRUNCATE of a")
            })?;
            ensure!(b.application_sql(&format!("set lock_timeout = '10s'; {NOTES}"))? == "1");
            await_event(cluster, b, "transaction_ended")?;
            await_answer(cluster, &all, NOTES, "2")?;
            ensure!(!has_event(b, "transaction_skipped")?);
            Ok(())
        },
    )
}
