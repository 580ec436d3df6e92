//! A statement that commits more than once is cancelled, and is then completed or undone on any node.

use super::{await_row, play_on};
use crate::ASSEMBLY_MAX;
use crate::home::HOME_MODE;
use crate::keyless::await_ok;
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::{Session, sqlstate};
use std::thread;

pub const PARTITIONS: &str = "create table event (id int primary key) partition by range (id);
    create table event_old partition of event for values from (0) to (10);
    create table event_new partition of event for values from (10) to (99); insert into event values (1), (11)";

const INDEXES: &str = "select indexrelid::regclass::text, indisvalid from pg_index where indrelid = 'note'::regclass and not indisprimary order by 1";

/// Cancels a statement when it waits for the locks or the snapshot of a `report`.
pub fn interrupt(node: &Node, report: &str, statement: &str) -> Result<()> {
    let (reader, admin) = (Session::open(node)?, Session::open_as_admin(node)?);
    let pid = reader.text("select pg_backend_pid()")?;
    reader.query(&format!("begin isolation level repeatable read; {report}"))?;
    let outcome = thread::scope(|scope| {
        let job = scope.spawn(|| Session::open(node)?.query(statement));
        while !job.is_finished() {
            admin.query(&format!("select pg_cancel_backend(pid) from pg_stat_activity
                where usename = 'app' and {pid} = any (pg_blocking_pids(pid)); select pg_sleep(0.05)"))?;
        }
        job.join().ok().context("the job has panicked")?
    });
    ensure!(
        outcome.as_ref().err().and_then(sqlstate) == Some("57014"),
        "{statement}: {outcome:?}"
    );
    Ok(())
}

#[test]
fn a_detach_is_pending_everywhere_and_any_node_finalizes_it() -> Result<()> {
    play_on(2, PARTITIONS, |cluster, all @ [a, b, c]| {
        interrupt(
            a,
            "table event",
            "alter table event detach partition event_old concurrently",
        )?;
        await_row(cluster, b, "select from pg_inherits where inhdetachpending")?;
        cluster.boot(&[c])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        await_answer(cluster, &all, "table event", "11")?;
        c.application_sql("alter table event detach partition event_old finalize")?;
        b.application_sql("alter table event detach partition event_new concurrently")?;
        let state = "select relispartition, relchecks from pg_class where relname in ('event_old', 'event_new')";
        await_answer(cluster, &all, state, "f|1 f|1")?;
        a.application_sql(
            "alter table event attach partition event_old default; insert into event values (2)",
        )?;
        await_answer(cluster, &all, "table event order by id", "1 2")?;
        await_ok(cluster, &all)
    })
}

#[test]
fn an_index_is_invalid_everywhere_and_any_node_completes_or_drops_it() -> Result<()> {
    const CREATE: &str = "create unique index concurrently by_mail on note (mail)";
    const DROP: &str = "drop index concurrently by_mail";
    play_on(
        2,
        "create table note (id int primary key, mail text); insert into note values (1, 'a')",
        |cluster, all @ [a, b]| {
            for (statement, node, remedy, expected) in [
                (CREATE, b, "drop index by_mail", ""),
                (CREATE, a, "reindex index concurrently by_mail", "by_mail|t"),
                (DROP, b, "reindex index by_mail", "by_mail|t"),
                (DROP, b, DROP, ""),
                // PostgreSQL would leave a unique index invalid.
                (
                    "create index concurrently by_mail on note (mail)",
                    a,
                    "truncate note",
                    "by_mail|t",
                ),
                (
                    DROP,
                    a,
                    "alter index by_mail rename to other; reindex table note",
                    "other|t",
                ),
            ] {
                interrupt(a, "table note", statement)?;
                await_answer(cluster, &all, INDEXES, "by_mail|f").context(statement)?;
                node.application_sql(remedy)?;
                await_answer(cluster, &all, INDEXES, expected).context(remedy)?;
                a.order(&["wait", "--for=converged"])?;
            }
            interrupt(a, "table note", "reindex index concurrently other")?;
            a.application_sql("drop index other_ccnew, other")?;
            // The agent has no time to notice this one.
            interrupt(a, "table note", CREATE)?;
            a.application_sql("reindex index by_mail; alter table note add unique using index by_mail; insert into note values (2, 'b')")?;
            await_answer(cluster, &all, "table note", "2|b")?;
            await_answer(cluster, &all, INDEXES, "by_mail|t")?;
            await_ok(cluster, &all)
        },
    )
}

#[test]
fn a_node_that_only_reads_loses_the_copies_of_an_interrupted_reindex() -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [home, reader, _] = crate::spool::start(cluster, HOME_MODE)?;
        home.application_sql(
            "create table note (id int primary key, mail text); insert into note values (1, 'a');
            create index by_mail on note (mail); create index mine_ccnew on note (mail)",
        )?;
        cluster.await_schema(home)?;
        interrupt(reader, "table note", "reindex index concurrently by_mail")?;
        await_answer(cluster, &all, INDEXES, "by_mail|t mine_ccnew|t")?;

        // The rewrite makes the copies valid before the agent has seen them.
        reader.stop_agent()?;
        interrupt(reader, "table note", "reindex table concurrently note")?;
        home.application_sql(
            "alter table note alter mail type varchar(9); insert into note values (2, 'b')",
        )?;
        await_answer(cluster, &all, "table note order by id", "1|a 2|b")?;
        reader.start_agent()?;
        await_answer(cluster, &all, INDEXES, "by_mail|t mine_ccnew|t")?;
        await_ok(cluster, &all)
    })
}
