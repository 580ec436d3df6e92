//! Indexes that are built concurrently.

use super::{NOTES, await_event, await_row, has_event, play_on};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::session::Session;
use std::thread;

const SCHEMA: &str = "create table note (id int primary key, mail text)";
const INDEXES: &str = "select indexrelid::regclass, indisvalid from pg_index where indrelid = 'note'::regclass and not indisprimary";

#[test]
fn only_an_index_whose_build_has_failed_is_disabled() -> Result<()> {
    play_on(1, SCHEMA, |cluster, [a]| {
        // Lengthens the moment in which a build has released its table, and not yet committed.
        a.sql("create function public.linger() returns event_trigger language plpgsql as 'begin perform pg_sleep(8); end';
               create event trigger linger on ddl_command_end when tag in ('CREATE INDEX') execute function public.linger()")?;
        a.application_sql("create unique index concurrently built on note (mail)")?;
        a.application_sql("insert into note values (1, 'a'), (2, 'A')")?;
        ensure!(!has_event(a, "index_disabled")?);
        a.refuses("insert into note values (3, 'a')", "built")?;
        a.refuses(
            "create unique index concurrently failed on note (lower(mail))",
            "duplicated",
        )?;
        a.sql("drop event trigger linger")?;
        a.application_sql("delete from note where id = 2")?;
        // The second attempt replaces the first one's index, and gets further.
        super::interrupted::interrupt(
            a,
            "select",
            "create unique index concurrently failed on note (lower(mail))",
        )?;
        await_event(cluster, a, "index_disabled")?;
        a.application_sql("insert into note values (2, 'A')")?;
        await_answer(
            cluster,
            &[a],
            &format!("{INDEXES} order by 1"),
            "built|t failed|f",
        )
    })
}

#[test]
fn rows_arrive_during_a_build_and_the_mesh_converges_after_it() -> Result<()> {
    play_on(2, SCHEMA, |cluster, all @ [a, b]| {
        let open = Session::open(b)?;
        open.query("begin; insert into note values (1, 'one')")?;
        a.application_sql("create unique index concurrently by_mail on note (mail)")?;
        await_row(cluster, b, "select from pg_index where not indisready")?;
        a.application_sql("insert into note values (2, 'two')")?;
        await_answer(cluster, &[b], NOTES, "2")?;
        let early = a.ask(&["wait", "--for=converged", "--timeout=15s"])?;
        ensure!(
            String::from_utf8_lossy(&early.stderr).contains("b still builds indexes"),
            "{early:?}"
        );
        b.sql("select pg_terminate_backend(pid) from pg_stat_progress_create_index")?;
        open.query("commit")?;
        a.order(&["wait", "--for=converged"])?;
        ensure!(b.application_sql(INDEXES)? == "by_mail|t" && !has_event(b, "statement_failed")?);
        open.query("begin; insert into note values (3, 'three')")?;
        thread::scope(|scope| {
            let rebuilt = scope.spawn(|| b.application_sql("reindex table concurrently note"));
            await_row(cluster, b, "select from pg_index where not indisready")?;
            a.application_sql("insert into note values (4, 'four')")?;
            let arrived = await_answer(cluster, &[b], NOTES, "1 2 4");
            open.query("commit")?;
            rebuilt
                .join()
                .ok()
                .context("a thread has panicked")?
                .and(arrived)
        })?;
        await_answer(cluster, &all, NOTES, "1 2 3 4")
    })
}
