//! Large transactions run side by side on one node, whose rows are therefore the right ones: see `docs/design/judge.md`.

mod generator;

use super::seeds;
use crate::receiver::ensure_stream_sufficed;
use crate::spool::{STORED, start};
use anyhow::{Context, Result, ensure};
use generator::{Job, Step};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::{Session, sqlstate};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::thread;
use std::time::Duration;

const JOBS: u64 = 3;
const TRANSACTIONS: usize = 6;
const DEFAULT_PART_KB: u64 = 4096;

/// `COPY` writes many rows in one WAL record.
const COPY_ROWS: &str = "
    create function public.copy_rows(target regclass, query text) returns void security definer language plpgsql as $$
    declare file text := current_setting('data_directory') || '/rows-' || pg_backend_pid();
    begin execute format('copy (%s) to %L', query, file); execute format('copy %s (id, n, body) from %L', target, file); end $$";

/// Returns a query for a digest of each table.
const DIGESTS: &str = "
    select string_agg(format('select %L, count(*), sum(hashtext(t::text)) from jobs.%1$I as t', relname), ' union all ') || ' order by 1'
      from pg_class where relkind = 'r' and relnamespace = 'jobs'::regnamespace";

#[test]
fn concurrent_jobs_arrive_whole_with_writes_anywhere() -> Result<()> {
    run_seeds("")
}

#[test]
fn concurrent_jobs_arrive_whole_with_one_writer() -> Result<()> {
    run_seeds("[writes]\nmode = \"home\"\n")
}

fn run_seeds(mode: &str) -> Result<()> {
    let part_kb = std::env::var("STREAMING_KB").map_or(Ok(64), |it| it.parse())?;
    // 0.4.0 lacks the setting.
    let size = if part_kb == DEFAULT_PART_KB {
        String::new()
    } else {
        format!("streaming_kb = {part_kb}\n")
    };
    play_unstarted(3, |cluster| {
        let nodes: [&Node; 3] = start(cluster, &format!("{mode}{STORED}{size}"))?;
        nodes[0].sql(COPY_ROWS)?;
        for seed in seeds(0..2)? {
            run_seed(cluster, nodes, seed, part_kb)
                .with_context(|| format!("repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))?;
        }
        Ok(())
    })
}

fn run_seed(
    cluster: &Cluster,
    nodes @ [author, ..]: [&Node; 3],
    seed: u64,
    part_kb: u64,
) -> Result<()> {
    author.application_sql(include_str!("schema.sql"))?;
    author.sql("select pg_stat_reset_replication_slot(null)")?;
    let faults = thread::scope(|scope| {
        let spawn = |number| scope.spawn(move || run_job(author, Job::new(seed, number, part_kb)));
        let jobs: Vec<_> = (0..JOBS).map(spawn).collect();
        let faults = disturb(nodes, seed, || jobs.iter().all(|it| it.is_finished()));
        jobs.into_iter()
            .try_for_each(|it| it.join().ok().context("a job has panicked")?)
            .and(faults)
    })?;
    let digests = author.application_sql(DIGESTS)?;
    await_answer(
        cluster,
        &nodes,
        &digests,
        &author.application_sql(&digests)?,
    )?;
    ensure_stream_sufficed(&nodes)?;
    let parts = author.sql("select sum(stream_count) from pg_stat_replication_slots")?;
    ensure!(parts != "0", "nothing was streamed");
    println!("seed {seed}: {parts} parts, {faults} faults: ok");
    Ok(())
}

fn run_job(author: &Node, mut job: Job) -> Result<()> {
    let (session, other) = (Session::open(author)?, Session::open(author)?);
    for it in [&session, &other] {
        it.query("set search_path = jobs")?;
    }
    for step in (0..TRANSACTIONS).flat_map(|_| job.transaction()) {
        match step {
            // The other session's commit keeps the senders close to the job.
            Step::Succeeds(statement) => {
                _ = session
                    .query(&statement)
                    .and(other.query("insert into tick default values"))?
            }
            Step::Beside(statement) => _ = other.query(&statement)?,
            Step::Fails(statement) => {
                let outcome = session.query(&statement);
                ensure!(
                    outcome.as_ref().err().and_then(sqlstate) == Some("23514"),
                    "{outcome:?}"
                );
            }
        }
    }
    Ok(())
}

/// Ends senders, and seldom a receiver or a worker. Returns how often.
fn disturb(nodes: [&Node; 3], seed: u64, is_done: impl Fn() -> bool) -> Result<usize> {
    let (mut random, mut count) = (StdRng::seed_from_u64(seed), 0);
    while !is_done() && count < 6 {
        thread::sleep(Duration::from_millis(random.random_range(300..2000)));
        let (node, kind) = match random.random_range(0..10) {
            0 => (nodes[1], "pgaa receiver"),
            1 => (nodes[1], "pglogical apply"),
            _ => (nodes[0], "walsender"),
        };
        node.sql(&format!(
            "select pg_terminate_backend(pid) from pg_stat_activity where backend_type ~ '{kind}'"
        ))?;
        count += 1;
    }
    Ok(count)
}
