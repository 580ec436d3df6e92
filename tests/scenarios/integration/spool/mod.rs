//! A stream is received and confirmed whatever its apply worker does, and what was confirmed is applied.

mod backlog;
mod confirmations;
pub mod fallback;
mod limits;
mod migrations;
mod running;
mod validation;

use crate::receiver::ensure_stream_sufficed;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::fs;
use std::path::PathBuf;

/// No commit returns without its second copy.
pub const STORED: &str = "[durability]\ncopies = 2\nstrict = true\nconfirm = \"stored\"\n";

const ITEMS: &str = "create table item (id int primary key, body text)";
const COUNT: &str = "select count(*), sum(id) from item";

/// Plays a scenario on a mesh with these settings and the table `item`. A home is the first node.
fn play_with<const N: usize>(
    settings: &str,
    scenario: impl FnOnce(&Cluster, [&Node; N]) -> Result<()>,
) -> Result<()> {
    play_unstarted(N, |cluster| {
        let nodes = start(cluster, settings)?;
        scenario(cluster, nodes)?;
        let running: Vec<_> = nodes
            .into_iter()
            .filter(|it| it.has_started_postgres())
            .collect();
        ensure_stream_sufficed(&running)
    })
}

/// Boots a mesh as [`play_with`] does.
pub fn start<'a, const N: usize>(cluster: &'a Cluster, settings: &str) -> Result<[&'a Node; N]> {
    let mut nodes: [&Node; N] = cluster.each()?;
    nodes
        .iter()
        .try_for_each(|node| node.amend_agent(settings))?;
    cluster.boot(&nodes)?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    if settings.contains("[writes]") {
        let home = crate::home::await_home(cluster, &nodes)?;
        nodes.sort_by_key(|it| it.name() != home.name());
    }
    create(cluster, nodes[0], ITEMS)?;
    Ok(nodes)
}

/// Creates these tables, and the one that [`block_workers`] needs.
pub fn create(cluster: &Cluster, author: &Node, schema: &str) -> Result<()> {
    author.application_sql(&format!(
        "{schema}; create table blocker (id bigserial primary key)"
    ))?;
    cluster.await_schema(author)
}

/// The author's later changes are not applied on these nodes until the returned sessions are dropped.
pub fn block_workers(author: &Node, nodes: &[&Node]) -> Result<Vec<Session>> {
    let lock = |node: &&Node| {
        let session = Session::open_as_admin(node)?;
        session
            .query("begin; lock table blocker in share mode")
            .map(|_| session)
    };
    let locks = nodes.iter().map(lock).collect();
    author.application_sql("set synchronous_commit = local; insert into blocker default values")?;
    locks
}

/// Commits the items 1 to `commits * rows`, each of a kilobyte. Returns the answer to [`COUNT`].
fn fill(node: &Node, commits: u64, rows: u64) -> Result<String> {
    let (session, count) = (Session::open(node)?, commits * rows);
    for commit in 0..commits {
        session.query(&format!("insert into item select {commit} * {rows} + generate_series(1, {rows}), repeat('x', 1000)"))?;
    }
    Ok(format!("{count}|{}", count * (count + 1) / 2))
}

/// The files of a node's spools whose names end so, with their sizes.
fn files(node: &Node, suffix: &str) -> Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    for spool in fs::read_dir(node.data_directory().join("pgaa_spool"))? {
        let entries = fs::read_dir(spool?.path())?
            .flatten()
            .filter(|it| it.file_name().to_string_lossy().ends_with(suffix));
        found.extend(entries.filter_map(|it| Some((it.path(), it.metadata().ok()?.len()))));
    }
    found.sort();
    Ok(found)
}

fn megabytes(node: &Node, suffix: &str) -> Result<u64> {
    Ok(files(node, suffix)?
        .iter()
        .map(|(_, bytes)| bytes)
        .sum::<u64>()
        >> 20)
}

fn await_megabytes(
    cluster: &Cluster,
    node: &Node,
    suffix: &str,
    range: std::ops::Range<u64>,
) -> Result<()> {
    cluster
        .eventually(
            RECOVERY_MAX,
            &format!("the spool has {range:?} MB {suffix}"),
            |_| {
                ensure!(
                    range.contains(&megabytes(node, suffix)?),
                    "{:?}",
                    files(node, "")?
                );
                Ok(())
            },
        )
        .map(drop)
}

fn await_finding(cluster: &Cluster, node: &Node, code: &str, words: &str) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, code, |_| node.tells(code, words))
        .map(drop)
}

/// Ends a node for good.
fn destroy(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.net.isolate(node.name())?;
    node.kill9_all()
}
