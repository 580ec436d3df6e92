//! Ends sessions on this node that hold up a schema change of another node for too long. All later changes of
//! that node wait behind it. PostgreSQL does the same on standbys (`max_standby_streaming_delay`).

use crate::local::blockers::end_blockers;
use crate::state::context::SchemaContext;
use anyhow::Result;
use log::warn;
use pgaa_core::conflicts::stuck::{StuckEdge, StuckEdges};
use pgaa_postgres::LockHolder;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between two checks while a change waits for a lock.
const PERIOD: Duration = Duration::from_millis(500);

/// Runs until the agent stops.
pub async fn run(node: Arc<SchemaContext>) {
    let mut stuck = node.conflicts.watch_stuck();
    let waits = |edges: &StuckEdges| edges.iter().any(|(_, edge)| edge.waits_for_lock());
    while stuck.wait_for(waits).await.is_ok() {
        if let Err(error) = check_lock_holders(&node).await {
            warn!("it is unknown what delays a schema change of another node: {error:#}");
        }
        sleep(PERIOD).await;
    }
}

async fn check_lock_holders(node: &SchemaContext) -> Result<()> {
    let holders = node.agent.postgres.replication.lock_holders(false).await?;
    let edges = node.conflicts.stuck().clone();
    for (subscription, edge) in edges.iter().filter(|(_, edge)| edge.waits_for_lock()) {
        let of_edge = |holder: &&LockHolder| holder.subscription == subscription;
        let holders: Vec<&LockHolder> = holders.iter().filter(of_edge).collect();
        if holders.is_empty() {
            continue;
        }
        let names = holders.iter().map(|holder| holder.in_words()).collect();
        node.conflicts.update_stuck(|stuck| {
            stuck.note_lock_holders(subscription, names);
            false
        });
        end_holders(node, edge, &holders).await?;
    }
    Ok(())
}

async fn end_holders(
    node: &SchemaContext,
    edge: &StuckEdge,
    holders: &[&LockHolder],
) -> Result<()> {
    let Some(limit) = node.settings.schema_wait else {
        return Ok(());
    };
    if node.clocks.mono().since(edge.since) < limit {
        return Ok(());
    }
    let blocked = format!(
        "a schema change or TRUNCATE of another node for {} s",
        limit.as_secs()
    );
    end_blockers(node, holders, &blocked).await.map(drop)
}
