//! `@merge(add)`, `@merge(columns)` and `@merge(rows)`

mod marks;
mod pgbench;
mod rows;
mod same_rows;
mod seen;

use crate::ASSEMBLY_MAX;
use anyhow::Result;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

fn play_with(
    schema: &str,
    scenario: impl FnOnce(&Cluster, [&Node; 3]) -> Result<()>,
) -> Result<()> {
    play(3, |cluster| {
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(schema)?;
        scenario(cluster, cluster.each()?)
    })
}

/// Runs these in their order, while the first two nodes hear of nothing.
pub fn concurrently(cluster: &Cluster, writes: &[(&Node, &str)]) -> Result<()> {
    cluster.net.isolate("a")?;
    cluster.net.isolate("b")?;
    for (node, statements) in writes {
        node.application_sql(statements)?;
    }
    cluster.net.heal()
}
