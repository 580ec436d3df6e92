//! The short form of `pgaa-bench twin`.

use crate::RECOVERY_MAX;
use crate::keyless::await_ok;
use anyhow::{Result, ensure};
use pgaa_harness::twin::{self, Figures, NAMES, Workload};
use std::time::Duration;

const WORKLOAD: Workload = Workload {
    batches: 2,
    days: 2,
    day: Duration::from_secs(8),
    calls: 300,
};

/// A small table's size depends on the moment at which autovacuum comes.
const SLACK_BYTES: f64 = 2_000_000.0;

#[test]
fn every_node_looks_like_the_primary_of_the_same_application() -> Result<()> {
    twin::play(Some("autovacuum_naptime = 2"), |twin| {
        twin.load(WORKLOAD)?;
        twin.run(WORKLOAD)?;
        twin.ensure_same_rows()?;
        twin.cluster
            .eventually(RECOVERY_MAX, "the figures are the primary's", |_| {
                let all = twin.figures()?;
                all.iter()
                    .zip(NAMES)
                    .skip(2)
                    .try_for_each(|(node, name)| compare(&all[0], node, name))
            })?;
        await_ok(twin.cluster, twin.mesh())?;
        super::ensure_stream_sufficed(twin.mesh())
    })
}

fn compare(primary: &Figures, node: &Figures, name: &str) -> Result<()> {
    // The sampling decides how often the heartbeat changes.
    for (table, expected) in primary.tables.iter().filter(|it| it.0 != "heartbeat") {
        let found = node.tables[table];
        ensure!(
            found.table_bytes <= 1.3 * expected.table_bytes + SLACK_BYTES
                && found.index_bytes <= 1.3 * expected.index_bytes + SLACK_BYTES
                && (found.statistics > 0.0 && found.changes > 0.0),
            "{table} on the {name}: {found:?}, on the primary {expected:?}"
        );
    }
    let queue = node.tables["job"];
    ensure!(
        queue.changes == primary.tables["job"].changes && queue.autovacuums > 0.0,
        "{name}: {queue:?}"
    );
    for (query, plan) in &primary.plans {
        ensure!(
            node.plans[query] == *plan,
            "{name}: {}\nprimary: {plan}",
            node.plans[query]
        );
    }
    Ok(())
}
