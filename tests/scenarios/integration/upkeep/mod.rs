//! What an administrator does to one server doesn't break the mesh.

mod capture;
mod dumps;
mod gaps;
mod indexes;
pub mod interrupted;
mod locks;
mod no_ops;
mod own_objects;
mod privileges;
mod replicas;
mod status;
mod subscriptions;
mod wraparound;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

const NOTE: &str = "create table note (id int primary key)";
const NOTES: &str = "select id from note order by id";

/// Plays a scenario on a mesh of the first `members` nodes, which has this schema. The others aren't started.
pub fn play_on<const N: usize>(
    members: usize,
    schema: &str,
    scenario: impl FnOnce(&Cluster, [&Node; N]) -> Result<()>,
) -> Result<()> {
    play_unstarted(N, |cluster| {
        let nodes: [&Node; N] = cluster.each()?;
        for node in nodes {
            node.configure_agent(&cluster.config(members))?;
        }
        let members = &nodes[..members];
        cluster.boot(members)?;
        cluster.eventually(ASSEMBLY_MAX, "the mesh is ready", |it| {
            it.assembled_among(members)
        })?;
        nodes[0].application_sql(schema)?;
        cluster.await_schema_on(nodes[0], members)?;
        scenario(cluster, nodes)
    })
}

/// Waits until a superuser's query returns a row.
pub fn await_row(cluster: &Cluster, node: &Node, query: &str) -> Result<()> {
    let has_row = |_: &Cluster| {
        ensure!(node.sql(&format!("select exists ({query})"))? == "t");
        Ok(())
    };
    cluster.eventually(RECOVERY_MAX, query, has_row).map(drop)
}

fn has_event(node: &Node, kind: &str) -> Result<bool> {
    Ok(node
        .order(&["events", "-o", "json"])?
        .contains(&format!("\"{kind}\"")))
}

fn await_event(cluster: &Cluster, node: &Node, kind: &str) -> Result<()> {
    let is_there = |_: &Cluster| {
        ensure!(has_event(node, kind)?);
        Ok(())
    };
    cluster.eventually(RECOVERY_MAX, kind, is_there).map(drop)
}
