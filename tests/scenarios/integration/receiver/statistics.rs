//! Autovacuum and the planner know of all rows, however they have arrived.

use super::{join, play_with};
use crate::seconds;
use crate::verify::verify;
use anyhow::Result;
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::session::Session;

const COUNTS: &str =
    "select n_tup_ins, n_tup_upd, n_tup_del from pg_stat_user_tables where relname = 'job_0'";

#[test]
fn streams_repairs_and_joins_are_counted_and_analyze_reaches_all_nodes() -> Result<()> {
    let schema = "create table job (id int primary key, state text) partition by range (id);
        create table job_0 partition of job default";
    play_with(schema, |cluster, all @ [a, b]| {
        a.application_sql("insert into job select generate_series(1, 20), 'New'; update job set state = 'Old' where id <= 7")?;
        a.application_sql("delete from job where id <= 3")?;
        await_answer(cluster, &all, COUNTS, "20|7|3")?;
        let own = "select n_tup_ins > 0 from pg_stat_user_tables where relid = 'pgaa.schema_change'::regclass";
        await_admin_answer(cluster, &[b], own, "t")?;

        b.sql_unsent("update job set state = 'Wrong' where id = 20")?;
        verify(a, &["--repair"])?;
        await_answer(cluster, &[b], COUNTS, "20|9|3")?;

        // Autovacuum would gather none of these.
        a.application_sql("create index folded on job_0 (lower(state)); analyze job")?;
        let analyzed =
            "select distinct tablename from pg_stats where schemaname = 'public' order by 1";
        await_answer(cluster, &all, analyzed, "folded job job_0")?;

        let c = join(cluster)?;
        await_answer(cluster, &[c], COUNTS, "17|0|0")?;
        await_answer(cluster, &[c], analyzed, "folded job job_0")?;
        await_admin_answer(cluster, &[c], own, "t")
    })
}

#[test]
fn analyze_does_not_overtake_an_index_that_is_queued() -> Result<()> {
    let schema = "create table busy (id int primary key, n int); create table job (id int primary key, state text)";
    play_with(schema, |cluster, all @ [a, b]| {
        let writer = Session::open(b)?;
        writer.query("begin; insert into busy values (1, 1)")?;
        a.application_sql("create index concurrently on busy (n)")?;
        a.application_sql("create index concurrently folded on job (lower(state))")?;
        a.application_sql("insert into job values (1, 'New'); analyze job")?;
        await_answer(cluster, &[b], "select id from job", "1")?;
        // The agent looks at its queue every 4 s.
        std::thread::sleep(seconds(9));
        writer.query("commit")?;
        let analyzed = "select count(*) from pg_stats where tablename = 'folded'";
        await_answer(cluster, &all, analyzed, "1")
    })
}

/// PostgreSQL counts and logs a connection that just ends.
#[test]
fn the_agents_abandon_no_session() -> Result<()> {
    play_with(
        "create table job (id int primary key)",
        |_, all @ [a, _]| {
            verify(a, &[])?;
            for node in all {
                let abandoned = node.sql("select sum(sessions_abandoned) from pg_stat_database")?;
                anyhow::ensure!(abandoned == "0", "{}: {abandoned}", node.name());
            }
            Ok(())
        },
    )
}
