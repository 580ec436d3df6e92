//! A transaction that can't be sent while it runs is sent at its commit, without an agent.

use super::{COUNT, STORED, play_with};
use anyhow::Result;
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::call;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;

const TICK: &str = "insert into blocker default values";

/// A batch of `item` fails beside a `change`, and the job then runs `last`. The only sender reads all that afterwards.
pub fn fail_batch_beside(author: &Node, change: &str, last: &str) -> Result<()> {
    let (job, sender) = (
        Session::open(author)?,
        author.sql("select pid from pg_stat_replication")?,
    );
    job.query("set synchronous_commit = local")?;
    // The sender notices a rollback when it looks a table up.
    job.query("truncate item")?;
    author.order(&["wait", "--for=converged"])?;
    call("kill", &["-STOP", &sender])?;
    let outcome = job.query("begin; savepoint batch; insert into item values (0)")
        .and_then(|_| author.application_sql(&format!("set synchronous_commit = local; {change}")))
        .and_then(|_| job.query(&format!("insert into item select generate_series(1, 4300), repeat('x', 900); rollback to batch; {last}; commit")));
    call("kill", &["-CONT", &sender]).and(outcome).map(drop)
}

#[test]
fn a_failed_batch_beside_a_migration_loses_no_value() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        cluster.change_schema("create table log (id int)")?;
        fail_batch_beside(
            a,
            "alter table log add reason text",
            "insert into log values (1, 'first')",
        )?;
        await_answer(cluster, &[b], "table log", "1|first")?;
        fail_batch_beside(a, "truncate log", "insert into log values (2, 'second')")?;
        await_answer(cluster, &[b], "table log", "2|second")
    })
}

#[test]
fn commits_pass_a_job_that_makes_the_sender_fail_or_wait() -> Result<()> {
    play_with(STORED, |cluster, [a, b]| {
        cluster
            .change_schema("create type pair as (x int); create table pairs (p pair, body text)")?;
        let job = Session::open(a)?;
        job.query("begin; alter type pair add attribute y int;
            insert into pairs select (g, 1)::pair, repeat('x', 900) from generate_series(1, 6000) as g")?;
        a.application_sql(TICK)?;
        job.query("commit")?;
        await_answer(cluster, &[b], "select sum((p).y) from pairs", "6000")?;
        let words = job.text(
            "select string_agg(quote_literal(md5(g::text)), ',') from generate_series(1, 200) as g",
        )?;
        cluster.change_schema(&format!(
            "alter table item add check (body not in ({words}))"
        ))?;
        [a, b].into_iter().try_for_each(Node::stop_agent)?;
        job.query("begin; insert into item select generate_series(1, 6000), repeat('x', 900)")?;
        a.application_sql(TICK)?;
        job.query("commit")?;
        await_answer(cluster, &[b], COUNT, "6000|18003000")
    })
}
