//! Rows that became two: this node has given a row another key or partition, while another node moved it elsewhere or
//! updated it later. Rows are matched by their keys, so both stay.

use crate::local::providers::provider_server;
use crate::rows::participants::Participants;
use crate::state::context::RowsContext;
use pgaa_core::rows::CheckedTable;
use pgaa_core::verify::Key;
use pgaa_postgres::QueuedRow;
use std::collections::BTreeMap;

/// Records those among the rows that a round has checked.
pub(super) async fn record_splits(
    participants: &Participants<'_>,
    checked: &[QueuedRow],
    rounds: &BTreeMap<String, CheckedTable>,
) -> anyhow::Result<()> {
    let node = participants.node();
    let mut deleted: BTreeMap<(String, Key), &QueuedRow> = BTreeMap::new();
    for row in checked {
        let (Some(here), Some(round)) = (&row.moved_to, rounds.get(&row.table)) else {
            continue;
        };
        let from = (row.table.clone(), row.key.clone());
        if round.restored.contains(&row.key) && from != *here {
            node.postgres
                .rows
                .record_split([&from, here], row.deleted_us.unwrap_or(0))
                .await?;
        } else if round.deleted_elsewhere.contains(&row.key) {
            deleted.insert(from, row);
        }
    }
    if deleted.is_empty() {
        return Ok(());
    }
    let rows: Vec<&QueuedRow> = deleted.values().copied().collect();
    for peer in participants
        .nodes()
        .into_iter()
        .filter(|peer| *peer != node.id())
    {
        for (table, key, there, at_us) in provider_server(node, peer)?.moves(&rows).await? {
            if let Some(row) = deleted.get(&(table, key))
                && let Some(here) = row.moved_to.as_ref().filter(|here| **here != there)
                && !is_same_row(node, here, &there).await?
            {
                node.postgres
                    .rows
                    .record_split([here, &there], at_us.max(row.deleted_us.unwrap_or(0)))
                    .await?;
            }
        }
    }
    Ok(())
}

/// Have two nodes moved a row to one key, in different spellings?
async fn is_same_row(
    node: &RowsContext,
    (table, one): &(String, Key),
    (other_table, other): &(String, Key),
) -> anyhow::Result<bool> {
    match node.postgres.rows.is_same_key(table, one, other).await {
        Err(error) if error.is_transient() => Err(error.into()),
        is_same => Ok(table == other_table && is_same.unwrap_or(false)),
    }
}
