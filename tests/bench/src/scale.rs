//! One large mesh with one writer, the packaged settings, 1 GB for each node and batch jobs. It fails over, replaces a node,
//! resynchronises one and compares all. `SCALE_MB` and `TABLES` ask for less than 15 GB, and than 5,000 tables with a sequence each.
//! The disk needs room for five times the data.

use crate::tables::{await_join, create, verify};
use crate::{NEVER, number_or, report, seconds_of};
use anyhow::{Context, Result, ensure};
use pgaa_core::cluster::state::NodeState;
use pgaa_harness::cgroup::Limit;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::Duration;

/// The agent would size these for the whole machine, but all nodes share its memory and its disk.
const SHARE: &str = "[parameters]
shared_buffers = '256MB'
maintenance_work_mem = '64MB'
max_wal_size = '1GB'
[slots]
reserve_percent = 2
";

const BULK: &str = "create table bulk (id bigserial primary key, body text); alter table bulk alter body set storage plain";
const FIFTY_MB: &str =
    "insert into bulk (body) select repeat(md5(g::text), 62) from generate_series(1, 25600) as g";
const BATCH: &str =
    "insert into t1 (note) select 'batch' from generate_series(1, 1000); select pg_sleep(15)";

pub fn measure() -> Result<()> {
    let (tables, megabytes) = (
        number_or("TABLES", 5_000)?,
        number_or("SCALE_MB", 15 << 10)?,
    );
    play_unstarted(4, |cluster| {
        let [a, b, c, _] = cluster.each()?;
        let _first = boot(cluster, a, a)?;
        cluster.eventually(NEVER, "one node is a mesh", |it| it.assembled_among(&[a]))?;
        set(a, "writes.mode=home")?;
        cluster.eventually(NEVER, "it takes writes", |_| {
            a.application_sql(BULK).map(drop)
        })?;
        timed("loaded", || {
            (0..megabytes / 50).try_for_each(|_| a.application_sql(FIFTY_MB).map(drop))?;
            create(a, 0..tables)
        })?;
        let _others = [join(cluster, a, b)?, join(cluster, a, c)?];
        set(a, "durability.copies=2")?;
        let is_over = AtomicBool::new(false);
        scope(|threads| {
            threads.spawn(|| run_batches(cluster, &is_over));
            let outcome = operate(cluster, tables);
            is_over.store(true, Relaxed);
            outcome
        })
    })
}

fn set(node: &Node, setting: &str) -> Result<()> {
    let said = node.ask_within(600, &["config", "set", setting])?;
    ensure!(said.status.success(), "{said:?}");
    Ok(())
}

fn operate(cluster: &Cluster, tables: u32) -> Result<()> {
    let [a, b, c, new] = cluster.each()?;
    let dead = await_writer(cluster, &[a, b, c])?;
    let mut left = vec![a, b, c];
    left.retain(|it| it.name() != dead.name());
    // An agent that has just restarted votes for no other home.
    sleep(Duration::from_secs(20));
    dead.kill9_all()?;
    timed("a failover", || await_writer(cluster, &left).map(drop))?;
    std::fs::remove_dir_all(dead.data_directory().join("base"))?;
    let home = await_writer(cluster, &left)?;
    cluster.eventually(NEVER, "the dead node is removed", |_| {
        home.order(&["node", "remove", dead.name()]).map(drop)
    })?;
    let _limit = join(cluster, home, new)?;
    cluster.eventually(NEVER, "it accepts the order", |_| {
        new.order(&["node", "reinit", new.name()]).map(drop)
    })?;
    cluster.eventually(NEVER, "it resynchronises", |_| {
        (new.status()?.node.state != NodeState::Ready)
            .then_some(())
            .context("not yet")
    })?;
    report_join("a resynchronisation", home, new, 2)?;
    timed("verify", || verify(home, tables + 1))
}

fn timed(what: &str, job: impl FnOnce() -> Result<()>) -> Result<()> {
    report(what, &format!("{:.1} s", seconds_of(job)?), "none");
    Ok(())
}

fn boot(cluster: &Cluster, node: &Node, seed: &Node) -> Result<Limit> {
    let mut config = cluster.config(1);
    config.seeds = vec![seed.address().to_string()];
    node.configure_agent(&config)?;
    node.use_packaged_settings()?;
    node.amend_agent(SHARE)?;
    cluster.boot(&[node])?;
    Limit::memory(node, 1 << 30)
}

fn join(cluster: &Cluster, member: &Node, joiner: &Node) -> Result<Limit> {
    let limit = boot(cluster, joiner, member)?;
    report_join(&format!("{} joins", joiner.name()), member, joiner, 1).map(|()| limit)
}

/// `copies`: how many the node should have started by now.
fn report_join(what: &str, member: &Node, joiner: &Node, copies: usize) -> Result<()> {
    let (took, frozen) = await_join(member, joiner)?;
    let retries = joiner
        .agent_log()
        .matches("joining: copying")
        .count()
        .saturating_sub(copies);
    report(
        what,
        &format!("{took:.0?}, frozen {frozen:.0?}, {retries} retries"),
        "frozen 10 s, 0 retries",
    );
    Ok(())
}

fn await_writer<'a>(cluster: &Cluster, nodes: &[&'a Node]) -> Result<&'a Node> {
    let writes = |node: &&Node| {
        Session::open(node)
            .and_then(|it| it.query("insert into t0 default values"))
            .is_ok()
    };
    let found = std::cell::Cell::new(None);
    cluster.eventually(NEVER * 5, "a node takes writes", |_| {
        found.set(nodes.iter().copied().find(writes));
        found.get().map(drop).context("none does")
    })?;
    found.get().context("no writer")
}

/// On whichever node takes writes.
fn run_batches(cluster: &Cluster, is_over: &AtomicBool) {
    for node in cluster
        .nodes()
        .iter()
        .cycle()
        .take_while(|_| !is_over.load(Relaxed))
    {
        if let Ok(session) = Session::open(node) {
            while !is_over.load(Relaxed) && session.query(BATCH).is_ok() {}
        }
        sleep(Duration::from_secs(1));
    }
}
