//! The judge of a mesh with one writer and two copies: all nodes end with exactly the commits that one server would have.

use super::{is_wrapped, seeds, wrap_around};
use crate::home::{HOME_MODE, await_home};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::administrator::{self, Task};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::{self, sleep};
use std::time::Duration;

const SCHEMA: &str = "drop table if exists entry, total, marker;
    create table entry (id int primary key); create table marker (id int primary key);
    create table total (id int primary key, sum int8); insert into total values (1, 0)";

#[test]
fn every_commit_is_on_all_nodes_after_faults_and_maintenance() -> Result<()> {
    let (wrapped, others): (Vec<u64>, Vec<u64>) = seeds(0..3)?.partition(|seed| is_wrapped(*seed));
    for group in [wrapped, others].into_iter().filter(|it| !it.is_empty()) {
        play_unstarted(3, |cluster| {
            if is_wrapped(group[0]) {
                wrap_around(cluster)?;
            }
            start(cluster)?;
            for seed in group {
                let commits = run_seed(cluster, seed)
                    .with_context(|| format!("repeat it with JUDGE_SEEDS={seed}..{}", seed + 1))?;
                println!("seed {seed}: {commits} commits: ok");
            }
            Ok(())
        })?;
    }
    Ok(())
}

fn start(cluster: &Cluster) -> Result<()> {
    let nodes: [&Node; 3] = cluster.each()?;
    nodes
        .iter()
        .try_for_each(|node| node.amend_agent(HOME_MODE))?;
    cluster.boot(&nodes)?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    nodes
        .iter()
        .try_for_each(|node| move_home(cluster, node).and_then(|()| administrator::prepare(node)))
}

fn move_home(cluster: &Cluster, to: &Node) -> Result<()> {
    let moved = |_: &Cluster| to.order(&["home", "move", to.name()]).map(drop);
    cluster
        .eventually(RECOVERY_MAX, "the home has moved", moved)
        .map(drop)
}

/// Returns the number of commits.
fn run_seed(cluster: &Cluster, seed: u64) -> Result<u64> {
    let nodes: [&Node; 3] = cluster.each()?;
    let mut random = StdRng::seed_from_u64(seed);
    let [victim, maintained] = [(); 2].map(|()| nodes[random.random_range(0..3)]);
    await_home(cluster, &nodes)?.application_sql(SCHEMA)?;
    let count = thread::scope(|scope| {
        let (running, ended) = channel();
        let writer = scope.spawn(move || write(&nodes, &ended));
        let (outcome, tasks) =
            administrator::during(&nodes, seed, || inject(cluster, victim, seed));
        eprintln!("{}", tasks.join("\n"));
        outcome?;
        cluster.await_assembly(RECOVERY_MAX)?;
        maintain(
            await_home(cluster, &nodes)?,
            maintained,
            Task::nth(seed as usize),
        )?;
        drop(running);
        writer.join().ok().context("the writer has panicked")?
    })?;
    let rows = "select count(*), max(id), (select sum from total), (select count(*) from marker) from entry";
    await_answer(
        cluster,
        &nodes,
        rows,
        &format!("{count}|{count}|{}|1", count * (count + 1) / 2),
    )?;
    cluster.await_assembly(RECOVERY_MAX)?;
    Ok(count)
}

fn inject(cluster: &Cluster, victim: &Node, seed: u64) -> Result<()> {
    match seed % 3 {
        0 => move_home(cluster, victim),
        1 => {
            victim.kill9_postmaster()?;
            sleep(seconds(3));
            victim.start_postgres()
        }
        _ => {
            cluster.net.isolate(victim.name())?;
            sleep(seconds(3));
            cluster.net.heal()
        }
    }
}

/// Runs a task to its end, beside an open transaction on the home. Maintenance must not cost that its lease.
fn maintain(home: &Node, node: &Node, task: Task) -> Result<()> {
    let open = Session::open(home)?;
    open.query("begin; insert into marker values (1)")?;
    thread::scope(|scope| {
        let committed = scope.spawn(move || open.query("select pg_sleep(1.5); commit").map(drop));
        task.complete(if task.is_replicated() { home } else { node })?;
        committed.join().ok().context("a thread has panicked")?
    })
}

/// Commits the entries 1, 2, 3 and so on, and repeats each on the next node until one confirms it. Returns the last.
fn write(nodes: &[&Node], ended: &Receiver<()>) -> Result<u64> {
    let (mut count, mut failures, mut session) = (0, 0, Session::open(nodes[0]));
    while failures > 0
        || ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
    {
        let statement = format!(
            "with new as (insert into entry values ({}) on conflict do nothing returning id)
             update total set sum = sum + coalesce((table new), 0)",
            count + 1
        );
        if session
            .as_ref()
            .is_ok_and(|it| it.query(&statement).is_ok())
        {
            (count, failures) = (count + 1, 0);
        } else {
            failures += 1;
            ensure!(failures < 600, "no node takes writes");
            sleep(Duration::from_millis(100));
            session = Session::open(nodes[failures % nodes.len()]);
        }
    }
    Ok(count)
}
