//! Removes what keeps late rows from crashing pglogical, when no such row can arrive any more: generated columns get
//! their own expressions back, and views lose a trigger. See `postgres/schema/functions/apply/generated_columns.sql`.

use crate::daemon::state::agent::AgentState;
use log::debug;
use pgaa_core::ids::NodeId;
use pgaa_core::record::NodeRecord;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks at what the others have.
const PERIOD: Duration = Duration::from_secs(1);

/// For as long as the agent runs.
pub async fn run(node: Arc<AgentState>) {
    let mut restored = None;
    let mut awaited = None;
    loop {
        node.clocks.pulse(PERIOD).await;
        let Some(own) = node.server.last_facts().map(|facts| facts.schema_changes) else {
            continue;
        };
        if restored == Some(own) {
            continue;
        }
        let heartbeats = match &awaited {
            Some((of, heartbeats)) if *of == own => heartbeats,
            // What another node writes after this heartbeat has the columns.
            Some(_) | None => {
                awaited = all_have(&node, own).map(|heartbeats| (own, heartbeats));
                continue;
            }
        };
        if !have_arrived(&node, heartbeats) {
            continue;
        }
        match node.postgres.restore_generated(own).await {
            Ok(true) => restored = Some(own),
            Ok(false) => {}
            Err(error) => debug!("generated columns are restored later: {error}"),
        }
    }
}

/// The newest heartbeat of each other node, if all of them have run the same schema changes. One that joins has
/// written nothing.
fn all_have(node: &AgentState, changes: u64) -> Option<BTreeMap<NodeId, u64>> {
    let me = node.id();
    let found = node.cluster.with_roster(|roster| {
        let members = roster.members();
        let others = members.iter().filter(|id| **id != me);
        let records = others.filter_map(|id| roster.records.get(id));
        let heartbeat = |record: &NodeRecord| {
            (record.schema_changes == changes).then_some((record.node, record.heartbeat))
        };
        records
            .filter(|record| record.is_compared())
            .map(heartbeat)
            .collect()
    });
    // Outside a mesh nothing arrives.
    found.unwrap_or_else(|| Some(BTreeMap::new()))
}

/// Has each of these nodes sent a later one?
fn have_arrived(node: &AgentState, heartbeats: &BTreeMap<NodeId, u64>) -> bool {
    let me = node.id();
    let arrived = node.cluster.with_roster(|roster| {
        let own = roster.records.get(&me)?;
        let later = |(provider, number): (&NodeId, &u64)| {
            let gone = !roster.members().contains(provider);
            let edge = own.edges.get(provider);
            gone || edge.is_some_and(|edge| edge.heartbeat > *number)
        };
        Some(heartbeats.iter().all(later))
    });
    arrived.is_none_or(|arrived| arrived == Some(true))
}
