//! Only the home takes writes (`[writes]`), and a dead machine is replaced without an operator.

mod bank;
mod fence;
mod late_commits;
mod many_sequences;
mod mode;
mod replacement;
mod sites;
mod survivor;
mod trouble;
mod turns;
mod witness;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use pgaa_core::failover::home_lease::SiteId;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::call;
use pgaa_harness::disk::SmallDisk;
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use pgaa_harness::scenario::play_unstarted;
use std::cell::Cell;
use std::collections::BTreeSet;

pub const HOME_MODE: &str = "[writes]\nmode = \"home\"\n\n[durability]\ncopies = 2\n";

/// Plays a scenario on three members with these settings, and a fourth machine for applications.
fn play_with(
    settings: &str,
    scenario: impl FnOnce(&Cluster, &[&Node], &Node) -> Result<()>,
) -> Result<()> {
    play_unstarted(4, |cluster| {
        let nodes: [&Node; 4] = cluster.each()?;
        let members = &nodes[..3];
        for node in members {
            node.configure_agent(&cluster.config(3))?;
            node.amend_agent(settings)?;
        }
        cluster.boot(members)?;
        cluster.eventually(ASSEMBLY_MAX, "three nodes are a mesh", |it| {
            it.assembled_among(members)
        })?;
        scenario(cluster, members, nodes[3])
    })
}

/// What a driver needs to find the home among these nodes.
fn conninfo(members: &[&Node]) -> String {
    let hosts: Vec<String> = members
        .iter()
        .map(|node| node.address().to_string())
        .collect();
    format!(
        "host={} user={APPLICATION} dbname={DATABASE} target_session_attrs=read-write connect_timeout=2 \
         tcp_user_timeout=2000 keepalives_idle=1 keepalives_interval=1",
        hosts.join(",")
    )
}

/// The home of the applications' role, when all of these nodes name the same one among them.
pub fn await_home<'a>(cluster: &Cluster, nodes: &[&'a Node]) -> Result<&'a Node> {
    let found = Cell::new(None);
    cluster.eventually(RECOVERY_MAX, "there is a home", |_| {
        let mut named = BTreeSet::new();
        for node in nodes {
            let report = node.status()?;
            let mut sites = report.home.site_roles.iter();
            let site = sites.find(|(_, it)| it.roles.iter().any(|role| role == APPLICATION));
            let home = site.map_or(report.home.mesh, |(site, _)| report.home.of_site(site));
            let home = report.members.iter().find(|it| Some(it.node) == home);
            named.insert(home.map(|member| member.name.clone()));
        }
        found.set(
            nodes
                .iter()
                .copied()
                .find(|node| named == BTreeSet::from([Some(node.name().to_owned())])),
        );
        ensure!(found.get().is_some(), "they name {named:?}");
        Ok(())
    })?;
    found.get().context("no home")
}

/// Waits until the home of the mesh, or of this site, counts the vote of a node that has joined. Before that, no election can rely on it.
pub fn await_vote_counted(cluster: &Cluster, node: &Node, site: Option<&str>) -> Result<()> {
    let suffix = site.map_or_else(String::new, |it| format!(".{:016x}", SiteId::of(it).0));
    let is_counted = |_: &Cluster| {
        let vote = std::fs::read(node.file(&format!("state/home-vote{suffix}.json")))?;
        ensure!(serde_json::from_slice::<serde_json::Value>(&vote)?["is_newcomer"] == false);
        Ok(())
    };
    cluster
        .eventually(RECOVERY_MAX, "the home counts the new vote", is_counted)
        .map(drop)
}

fn others<'a>(members: &[&'a Node], than: &Node) -> Vec<&'a Node> {
    members
        .iter()
        .copied()
        .filter(|node| node.name() != than.name())
        .collect()
}

/// Moves a node's tables to a disk of 64 MB. Its processes see the mounts that there were at their start, so it restarts.
fn shrink_disk(node: &Node) -> Result<SmallDisk> {
    let (tables, moved) = (node.data_directory().join("base"), node.file("base"));
    node.stop_agent()?;
    node.stop_postgres()?;
    std::fs::rename(&tables, &moved)?;
    let disk = SmallDisk::mount(&tables, 64)?;
    call(
        "cp",
        &["-aT", &moved.to_string_lossy(), &tables.to_string_lossy()],
    )?;
    node.start_postgres()?;
    node.start_agent()?;
    Ok(disk)
}
