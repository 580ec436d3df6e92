//! Rows that refer to nothing: one node has deleted what another one referred to at the same time. Only a person knows
//! which of the two was right.

use crate::rows::orphans;
use crate::rows::participants::Participants;
use crate::state::context::RowsContext;
use anyhow::anyhow;
use log::warn;
use pgaa_base::events::EventKind;
use pgaa_core::rows::CheckedTable;
use pgaa_core::text::count_noun;
use pgaa_core::verify::{Key, Orphans};
use pgaa_postgres::Incident;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Keys that an event names.
const NAMED_MAX: usize = 5;

/// Orphans that are checked again at once; a query returns no more.
const RECHECKED_MAX: i64 = 1_000;

/// Checks the foreign keys of and to rows that are equal everywhere, and so on this node alone.
pub(super) async fn check_foreign_keys(
    participants: &Participants<'_>,
    rounds: &BTreeMap<String, CheckedTable>,
) -> anyhow::Result<()> {
    let (node, mut fenced) = (participants.node(), false);
    for (table, round) in rounds {
        if round.equal.is_empty() || !node.postgres.rows.has_foreign_keys(table).await? {
            continue;
        }
        // Others could refer to a deleted row until the round's own fence had passed.
        if !std::mem::replace(&mut fenced, true) {
            participants
                .fence()
                .await
                .map_err(|failure| anyhow!("{failure}"))?;
        }
        let keys: Vec<Key> = round.equal.iter().cloned().collect();
        match node.postgres.rows.orphans(table, &keys).await {
            Ok(found) => {
                for orphans in found {
                    record_orphans(node, &orphans).await?;
                }
            }
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => warn!("the foreign keys of {table} were not checked: {error}"),
        }
    }
    Ok(())
}

async fn record_orphans(node: &RowsContext, orphans: &Orphans) -> anyhow::Result<()> {
    let new = node.postgres.rows.record_orphans(orphans).await?;
    if !new.is_empty() {
        let keys: Vec<String> = new
            .iter()
            .take(NAMED_MAX)
            .map(|key| key.join(", "))
            .collect();
        let more = if new.len() > NAMED_MAX { "; ..." } else { "" };
        let text = format!(
            "{} has {} to missing rows of {} ({}), on all nodes: {}{more}. Delete the orphans, \
             or insert the missing rows",
            orphans.table,
            count_noun(new.len(), "row that refers", "rows that refer"),
            orphans.parent,
            orphans.constraint,
            keys.join("; ")
        );
        node.record_event(EventKind::Orphans, text);
    }
    Ok(())
}

/// Searches for orphans of foreign keys that reference columns other than the parent's key. The row check knows only keys, so it misses
/// them.
#[derive(Default)]
pub(super) struct NonKeyOrphanSearch {
    last_return: Option<i64>,
    /// For each referring table, the count of removals at its last search.
    removals: BTreeMap<String, i64>,
}

impl NonKeyOrphanSearch {
    /// Reads the tables only after a peer's absence has ended, because row locks prevent orphans at all other times.
    pub(super) async fn run_after_absence(
        &mut self,
        node: &Arc<RowsContext>,
    ) -> anyhow::Result<()> {
        let last_return = node.postgres.rows.last_return().await?;
        if last_return.is_none() || last_return == self.last_return {
            return Ok(());
        }
        let mut tables = node.postgres.rows.tables_referring_to_values().await?;
        tables.retain(|table, removals| self.removals.get(table).unwrap_or(&0) != removals);
        for (table, removals) in tables {
            let (participants, _) = Participants::gather(node);
            let found = orphans::in_table(&participants, &[participants.me()], &table, false).await;
            found.map_err(|failure| anyhow!("{table}: {failure}"))?;
            // A peer that is still absent may have more rows that reference the removed values, so the search must then be repeated.
            if participants.silent().is_empty() {
                self.removals.insert(table, removals);
            }
        }
        self.last_return = last_return;
        Ok(())
    }
}

/// Closes the incidents of rows that are no orphans any more.
pub(super) async fn close_corrected(node: &Arc<RowsContext>) -> anyhow::Result<()> {
    let open = node
        .postgres
        .rows
        .open_incidents(None, Some("orphan"), RECHECKED_MAX)
        .await?;
    let candidates = corrected_incidents(node, open.clone()).await?;
    if candidates.is_empty() {
        return Ok(());
    }
    // An incident can arrive before the changes that have caused it.
    let (participants, _) = Participants::gather(node);
    participants
        .fence()
        .await
        .map_err(|failure| anyhow!("{failure}"))?;
    if !participants.silent().is_empty() || !node.rows.view().checked {
        return Ok(());
    }
    let corrected = corrected_incidents(node, candidates).await?;
    if i64::try_from(open.len()) == Ok(RECHECKED_MAX) {
        // The orphans beyond the limit of a query are not recorded yet.
        let tables: BTreeSet<String> = corrected.iter().map(|one| one.table.clone()).collect();
        orphans::find_orphans(&participants, &Vec::from_iter(tables), false).await;
    }
    let ids: Vec<i64> = corrected.iter().map(|one| one.id).collect();
    node.postgres
        .rows
        .close_incidents(Some(&ids), "corrected")
        .await?;
    Ok(())
}

async fn corrected_incidents(
    node: &RowsContext,
    mut open: Vec<Incident>,
) -> anyhow::Result<Vec<Incident>> {
    let mut by_table: BTreeMap<String, Vec<Key>> = BTreeMap::new();
    for one in &open {
        by_table
            .entry(one.table.clone())
            .or_default()
            .push(one.key.clone());
    }
    for (table, keys) in by_table {
        for still in node.postgres.rows.orphans(&table, &keys).await? {
            let keys = BTreeSet::from_iter(still.keys);
            open.retain(|one| one.table != still.table || !keys.contains(&one.key));
        }
    }
    Ok(open)
}
