//! Upgrades of meshes that released agents have made.

mod collisions;
mod formats;
mod neglected;
mod records;
mod refusal;
mod reindexed;
mod rolling;
mod shop;
mod stopped;
mod stuck;

use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::finding::Health;
use pgaa_harness::cluster::{Cluster, built_agent};
use pgaa_harness::command::{call, server_file};
use pgaa_harness::copies::DEFAULT_COPIES;
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use pgaa_harness::release;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;

/// It replicates no schema changes and roles, and its sequences are stepped.
const FIRST_RELEASE: &str = "9a1ae08";

/// Gives a node the agent of a release, and a configuration in the words of that release.
pub fn set_up(cluster: &Cluster, node: &Node, release: &str, founders: usize) -> Result<()> {
    install(node, release)?;
    node.configure_agent(&cluster.config(founders))?;
    if release == FIRST_RELEASE {
        let text = fs::read_to_string(node.config_file())?
            .replace("bootstrap_expect", "expect")
            .replace("late_joins_h = 24\n", "")
            .replace("owner = \"app\"\n", "");
        // It would refuse the harness's `durability.copies`.
        server_file(&node.config_file(), &(text + DEFAULT_COPIES), 0o644)?;
    }
    Ok(())
}

fn install(node: &Node, release: &str) -> Result<()> {
    release::install(node, &release::built(release)?.join("pgaa-agent"))
}

fn install_current(node: &Node) -> Result<()> {
    release::install(node, &built_agent()?)
}

/// What the package does on a running node.
fn upgrade_running(node: &Node) -> Result<()> {
    install_current(node)?;
    node.stop_agent()?;
    node.start_agent()
}

/// The manual's upgrade from a release before the newest: stop all nodes, install the package, and start them.
pub fn upgrade_stopped(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    stop_all(nodes)?;
    start_upgraded(cluster, nodes)?;
    await_modules(cluster, nodes)
}

fn stop_all(nodes: &[&Node]) -> Result<()> {
    nodes.iter().try_for_each(|node| node.stop_agent())?;
    nodes.iter().try_for_each(|node| node.stop_postgres())
}

/// As on a machine, `provision` installs the new module before the server starts.
fn start_upgraded(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    nodes.iter().try_for_each(|node| install_current(node))?;
    cluster.boot(nodes)
}

/// Kills an agent that is held at the failpoint "migrated", before its migrations commit, and starts it again.
fn interrupt_migration(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.eventually(RECOVERY_MAX, "the agent is migrating", |_| {
        ensure!(node.is_held("migrated"));
        Ok(())
    })?;
    node.kill9_agent()?;
    node.let_go("migrated")?;
    node.start_agent()
}

/// Restarts a server that runs the module of a release, when its upgraded agent asks for that.
fn load_module(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.eventually(seconds(30), "status asks for a restart", |_| {
        node.tells("restart_pending", "shared_preload_libraries")
    })?;
    ensure!(
        !has_current_module(node)?,
        "PostgreSQL was restarted unasked"
    );
    node.stop_postgres()?;
    node.start_postgres()?;
    await_modules(cluster, &[node])
}

fn has_current_module(node: &Node) -> Result<bool> {
    let loaded = node.sql("select setting from pg_settings where name = 'pgaa.module_version'")?;
    Ok(loaded == include_str!("../../../../agent/module/VERSION").trim())
}

/// Waits until the tables of the release have the triggers of the current module.
fn await_modules(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    let newest = pgaa_postgres::newest_migration().to_string();
    cluster
        .eventually(RECOVERY_MAX, "the module protects all tables", |_| {
            for node in nodes {
                ensure!(has_current_module(node)?, "{}", node.name());
                ensure!(node.sql("select max(number) from pgaa.migration")? == newest);
                ensure!(node.sql("select pgaa.unprotected_tables()")?.is_empty());
            }
            Ok(())
        })
        .map(drop)
}

/// The installed agent exits with code 78 and one message that has these words. It leaves the state directory as it is.
fn refuses_to_start(cluster: &Cluster, node: &Node, words: &[&str]) -> Result<()> {
    let state = node.file("state").display().to_string();
    let files = || call("find", &[&state, "-printf", "%p %T@\\n"]);
    let (before, log) = (files()?, node.file("refusal.log"));
    fs::write(&log, "")?;
    let agent = Daemon::spawn("pgaa-agent", &mut node.agent_command(&["run"]), &log)?;
    let agent = RefCell::new(agent);
    cluster.eventually(seconds(30), "the agent exits", |_| {
        ensure!(!agent.borrow_mut().is_running()?, "it runs");
        Ok(())
    })?;
    let (code, said) = (agent.borrow_mut().exit_code()?, fs::read_to_string(log)?);
    let is_said_once = |it: &&str| said.matches(it).count() == 1;
    ensure!(
        code == Some(78) && words.iter().all(is_said_once),
        "{code:?}: {said}"
    );
    ensure!(files()? == before, "the state directory was changed");
    Ok(())
}

fn await_converged(node: &Node) -> Result<()> {
    let waited = node.ask_within(100, &["wait", "--for=converged", "--timeout=90s"])?;
    ensure!(waited.status.success(), "{}: {waited:?}", node.name());
    Ok(())
}

fn await_health(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_health_except(cluster, nodes, &[])
}

fn await_health_except(cluster: &Cluster, nodes: &[&Node], codes: &[&str]) -> Result<()> {
    cluster
        .eventually(RECOVERY_MAX, "no node reports a problem", |cluster| {
            for node in nodes {
                let mut problems = node.status()?.findings;
                // The machine that runs the tests may have no time source.
                problems.retain(|f| f.severity != Health::Ok && !f.code.starts_with("clock"));
                problems.retain(|f| !codes.contains(&f.code.as_str()));
                ensure!(problems.is_empty(), "{}: {problems:?}", node.name());
            }
            cluster.assembled_among(nodes)
        })
        .map(drop)
}

fn own_schema(node: &Node) -> Result<BTreeSet<String>> {
    let text = node.sql(include_str!("own_schema.sql"))?;
    Ok(text.lines().map(str::to_owned).collect())
}

fn has_schema_of(upgraded: &Node, fresh: &Node) -> Result<()> {
    let (found, expected) = (own_schema(upgraded)?, own_schema(fresh)?);
    let different: Vec<_> = found.symmetric_difference(&expected).collect();
    ensure!(different.is_empty(), "{}: {different:#?}", upgraded.name());
    Ok(())
}
