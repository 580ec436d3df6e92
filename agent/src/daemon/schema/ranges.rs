//! Gives this node another range of a sequence's values before its own one comes to an end.

use crate::daemon::state::agent::AgentState;
use crate::events::EventKind;
use log::warn;
use pgaa_core::life::Stage;
use pgaa_core::observed::SequenceFacts;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks at what is known of the sequences.
const PERIOD: Duration = Duration::from_secs(2);

/// For as long as the agent runs.
pub async fn run(node: Arc<AgentState>) {
    // Nothing is left of these: status says what helps.
    let mut spent = BTreeSet::new();
    loop {
        node.clocks.pulse(PERIOD).await;
        if node.cluster.life().stage != Stage::Ready {
            continue;
        }
        for name in ending(&node).difference(&spent.clone()) {
            match node
                .postgres
                .take_next_range(name, || ordinals(&node))
                .await
            {
                Ok(true) => {
                    let text = format!(
                        "this node has used most of its values of the sequence {name}, and goes on with others"
                    );
                    node.event(EventKind::SequenceRange, text);
                }
                Ok(false) => drop(spent.insert(name.clone())),
                Err(error) => warn!("the sequence {name} can't get further values now: {error}"),
            }
        }
    }
}

/// The ordinals of the members.
fn ordinals(node: &AgentState) -> Vec<i32> {
    let records = node
        .cluster
        .roster()
        .into_iter()
        .flat_map(|roster| roster.records.into_values());
    records
        .filter_map(|record| Some(record.ordinal?.0.into()))
        .collect()
}

/// Sequences of which few values are left.
fn ending(node: &AgentState) -> BTreeSet<String> {
    let facts = node.server.last_facts();
    let tables = facts.iter().flat_map(|facts| &facts.tables);
    let few = |one: &&SequenceFacts| one.left.is_some();
    let sequences = tables.flat_map(|table| &table.plain_sequences).filter(few);
    sequences.map(|one| one.name.clone()).collect()
}
