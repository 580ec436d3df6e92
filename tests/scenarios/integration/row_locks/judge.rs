//! The judge of the locks: clients on all nodes share wallets, a queue of tasks, unique names, parents and numbers, during a fault or a command.
//!
//! A round without a partition MUST end without any conflict, with the right sums, with each task done once, and with no orphan or
//! repeated number. After a partition the
//! nodes must agree, and any conflict needs an incident.

use super::{await_presence, block_stream, ensure_no_conflict, play_with_locks, write_everywhere};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::contention::{ERRORS, ROWS, SCHEMA, with_clients};
use pgaa_harness::node::Node;
use pgaa_harness::session::Entrance;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::thread::sleep;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Nothing,
    EndLockWorker,
    EndConnections,
    RestartServer,
    Migrate,
    StallStream,
    ShortCut,
    KillAgent,
    Partition,
    Crash,
}

const EVENTS: [Event; 10] = [
    Event::Nothing,
    Event::EndLockWorker,
    Event::EndConnections,
    Event::RestartServer,
    Event::Migrate,
    Event::StallStream,
    Event::ShortCut,
    Event::KillAgent,
    Event::Partition,
    Event::Crash,
];

#[test]
fn clients_that_share_rows_on_all_nodes_lose_no_update() -> Result<()> {
    let mut seeds = crate::judge::seeds(0..EVENTS.len() as u64)?;
    play_with_locks(3, "", |cluster| {
        cluster.change_schema(SCHEMA)?;
        seeds.try_for_each(|seed| {
            run_round(cluster, seed)
                .with_context(|| format!("repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))
        })
    })
}

fn run_round(cluster: &Cluster, seed: u64) -> Result<()> {
    let (all, mut random) = (cluster.all(), StdRng::seed_from_u64(seed));
    let (event, victim) = (
        EVENTS[seed as usize % EVENTS.len()],
        all[random.random_range(0..all.len())],
    );
    write_everywhere(cluster, all[random.random_range(0..all.len())], ROWS)?;
    let entrances = Vec::from_iter(all.iter().map(|it| Entrance::of(it)));
    let commits = with_clients(&entrances, seed, |await_commits| {
        cause(cluster, event, victim, await_commits)
    })?;
    let all = &all;
    cluster.await_assembly(RECOVERY_MAX)?;
    await_presence(cluster)?;
    all.iter()
        .try_for_each(|it| write_everywhere(cluster, it, "select"))?;
    if matches!(event, Event::Partition | Event::Crash) {
        settle_conflicts(cluster)?;
    } else {
        ensure_no_conflict(cluster)?;
        await_answer(cluster, all, ERRORS, "0|0|0|0|0")?;
    }
    println!(
        "seed {seed}: {event:?} on {}, commits {commits:?}: ok",
        victim.name()
    );
    Ok(())
}

fn cause(
    cluster: &Cluster,
    event: Event,
    victim: &Node,
    await_commits: &dyn Fn() -> Result<()>,
) -> Result<()> {
    let end = |which: &str| {
        victim
            .sql(&format!(
                "select pg_terminate_backend(pid) from pg_stat_activity where {which}"
            ))
            .map(drop)
    };
    match event {
        Event::Nothing => await_commits(),
        Event::EndLockWorker => end("backend_type = 'pgaa lock worker'"),
        Event::EndConnections => end("application_name = 'pgaa locks' or usename = 'app'"),
        Event::RestartServer => victim
            .stop_postgres()
            .and_then(|()| victim.start_postgres()),
        Event::Migrate => victim
            .application_sql("alter table wallet add note text")
            .and_then(|_| victim.application_sql("alter table wallet drop note"))
            .map(drop),
        Event::StallStream => block_stream(victim, "run")?
            .query("select pg_sleep(4); commit")
            .map(drop),
        Event::ShortCut => {
            cluster.net.isolate(victim.name())?;
            sleep(Duration::from_millis(300));
            cluster.net.heal()
        }
        Event::KillAgent => victim
            .kill9_agent()
            .and_then(|()| await_commits())
            .and_then(|()| victim.start_agent()),
        Event::Partition => cluster
            .net
            .isolate(victim.name())
            .and_then(|()| await_commits())
            .and_then(|()| cluster.net.heal()),
        Event::Crash => {
            victim.kill9_all()?;
            sleep(seconds(4));
            victim.start_postgres().and_then(|()| victim.start_agent())
        }
    }
}

/// Checks that the nodes agree and that each table with a conflict has an incident, and forgets both.
fn settle_conflicts(cluster: &Cluster) -> Result<()> {
    let all = cluster.all();
    let digest = "select (select md5(string_agg(a::text, '' order by a)) from wallet a), (select count(*) from task where is_done)";
    cluster.eventually(RECOVERY_MAX, "the nodes agree", |_| {
        await_answer(cluster, &all, digest, &all[0].application_sql(digest)?)
    })?;
    let silent = "select distinct object_name from pgaa.conflict_history where concurrent
                  except select split_part(relation, '.', 2) from pgaa.incident i where not exists (select from pgaa.incident_decision where id = i.id)";
    await_admin_answer(cluster, &all, silent, "")?;
    if all[0].sql("select count(*) from pgaa.open_incidents()")? == "0" {
        // Numbers that both sides have given are no violation that the database knows of.
        await_answer(
            cluster,
            &all,
            &format!("select a, b, c, d from ({ERRORS}) e (a, b, c, d)"),
            "0|0|0|0",
        )?;
    } else {
        all[0].order(&["conflict", "accept", "--all"])?;
    }
    all.iter()
        .try_for_each(|it| it.sql("delete from pgaa.conflict_history").map(drop))
}
