//! A receiver stays as healthy as the writer, and refuses no valid row.

mod counters;
mod generated;
mod locks;
mod messages;
mod prefetch;
mod resources;
mod search;
mod statistics;
mod twin;
mod types;

use crate::ASSEMBLY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

/// Plays a scenario on two nodes with this schema. A third is ready to [`join`].
fn play_with(
    schema: &str,
    scenario: impl FnOnce(&Cluster, [&Node; 2]) -> Result<()>,
) -> Result<()> {
    play_unstarted(3, |cluster| {
        let all @ [a, b, _] = cluster.each()?;
        all.iter()
            .try_for_each(|node| node.configure_agent(&cluster.config(2)))?;
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two are ready", |it| {
            it.assembled_among(&[a, b])
        })?;
        a.application_sql(schema)?;
        cluster.await_schema_on(a, &[b])?;
        scenario(cluster, [a, b])
    })
}

fn join(cluster: &Cluster) -> Result<&Node> {
    let [_, _, c] = cluster.each()?;
    cluster.boot(&[c])?;
    cluster.await_assembly(ASSEMBLY_MAX)?;
    Ok(c)
}

/// Fails if a row was refused, repaired or lost.
pub fn ensure_stream_sufficed(nodes: &[&Node]) -> Result<()> {
    for node in nodes {
        let found = node.sql(
            "select concat('refused: ', object_name, ' ', error_message) from pgaa.conflict_history where conflict_type = 'skipped_change'
              union select 'repaired: ' || relation from pgaa.repairs union select 'incident: ' || relation from pgaa.incident")?;
        ensure!(found.is_empty(), "{}: {found:.2000}", node.name());
    }
    Ok(())
}
