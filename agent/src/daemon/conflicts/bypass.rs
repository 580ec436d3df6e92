//! The way past a transaction that can't be applied here, whatever the cause: the rows that it has changed
//! are queued for comparison in the transaction that leaves it behind, and the row check makes all nodes
//! equal.
//!
//! Must not know when that is right.

use super::transaction::Contents;
use crate::daemon::local::providers::Edge;
use crate::daemon::state::context::ConflictsContext;
use crate::events::EventKind;
use crate::postgres::SkippedTransaction;
use pgaa_core::conflicts::Commit;
use pgaa_core::ids::Lsn;
use pgaa_core::rows::{ChangedTable, Changes, NamedBy, ROW_CHANGES, Suspect};
use pgaa_core::verify::Key;
use std::collections::{BTreeMap, BTreeSet};

/// Leaves it behind. Returns what was queued, in words.
pub(super) async fn bypass(
    node: &ConflictsContext,
    edge: &Edge,
    commit: Commit,
    contents: Contents,
) -> anyhow::Result<String> {
    let Contents {
        changes,
        replay,
        later,
        later_count,
        inserted,
        stranded,
        end,
        ..
    } = contents;
    let mut told = told(&changes);
    if later_count > 0 {
        told += &format!("; likewise those of {later_count} transactions behind it");
    }
    let mut changed = changes.suspects(commit.at_us);
    changed.extend(later);
    let mut passed = SkippedTransaction {
        origin: commit.origin,
        commit: commit
            .relayed_end
            .map_or(commit.lsn, |end| Lsn(end.0.saturating_sub(1))),
        end: commit.relayed_end.unwrap_or(end),
        at_us: commit.at_us,
        emptied: changes.emptied.iter().cloned().collect(),
        changed: canonical(node, changed).await?,
        replayed: replay.into_rows(),
        stranded,
        inserted: inserted.map(|rows| (rows, changes.rewritten.clone())),
    };
    let is_compared =
        |table: &String| changes.tables.contains_key(table) || changes.emptied.contains(table);
    // What this server refuses is left to the comparison, and what can't be compared to people.
    let steps: [&(dyn Fn(&mut SkippedTransaction) -> bool + Sync); 3] = [
        &|passed| leave_rows(passed, &is_compared),
        &leave_emptied,
        &|passed| leave_rows(passed, &|_| true),
    ];
    let mut steps = steps.into_iter();
    let full = loop {
        match node
            .postgres
            .conflicts
            .pass(&edge.subscription, &passed)
            .await
        {
            Err(error) if error.is_refused() && steps.any(|leave| leave(&mut passed)) => {}
            done => break done?,
        }
    };
    if !passed.emptied.is_empty() {
        let tables = passed.emptied.join(", ");
        let text = format!("applied a TRUNCATE of {tables} from {}", edge.provider);
        node.event(EventKind::TablesEmptied, text);
    }
    if let Some((rows, without)) = passed.inserted {
        let lost: BTreeSet<String> = without.into_iter().chain(full).collect();
        let lost: Vec<String> = lost
            .into_iter()
            .filter(|one| !is_compared(one) && one != ROW_CHANGES)
            .collect();
        if !lost.is_empty() {
            told += &format!(
                "; rows of {} can't be inserted here, nor repaired without a key: they are in {}",
                lost.join(", "),
                rows.keep().display()
            );
        }
    }
    node.rows.notify_queued();
    Ok(told)
}

/// Inserts nothing into these tables. Says whether that is news.
fn leave_rows(passed: &mut SkippedTransaction, which: &dyn Fn(&String) -> bool) -> bool {
    let Some((rows, without)) = &mut passed.inserted else {
        return false;
    };
    let before = without.len();
    without.extend(rows.tables().iter().filter(|table| which(table)).cloned());
    without.len() > before
}

/// Empties no table: the comparison deletes the rows. Says whether that is news.
fn leave_emptied(passed: &mut SkippedTransaction) -> bool {
    let emptied = std::mem::take(&mut passed.emptied);
    let news = !emptied.is_empty();
    passed.changed.extend(emptied.iter().map(|table| Suspect {
        skipped_us: Some(passed.at_us),
        deleted_us: Some(passed.at_us),
        ..Suspect::whole(table, NamedBy::Skipped)
    }));
    news
}

/// "2 rows of public.a and all of public.b are compared on all nodes instead"
fn told(changes: &Changes) -> String {
    let one = |(table, changed): (&String, &ChangedTable)| match changed {
        ChangedTable::Rows(rows) => format!("{} rows of {table}", rows.len()),
        ChangedTable::Whole(_) => format!("all of {table}"),
    };
    let mut parts = Vec::new();
    if !changes.emptied.is_empty() {
        let tables: Vec<&str> = changes.emptied.iter().map(String::as_str).collect();
        parts.push(format!("{} were emptied here as well", tables.join(", ")));
    }
    let keyless = changes
        .keyless
        .iter()
        .map(|table| format!("all of {table}"));
    let compared: Vec<String> = changes.tables.iter().map(one).chain(keyless).collect();
    if !compared.is_empty() {
        parts.push(format!(
            "{} are compared on all nodes instead",
            compared.join(", ")
        ));
    }
    match parts.is_empty() {
        true => "it has changed no row that is compared".to_owned(),
        false => parts.join("; "),
    }
}

/// The same with the keys as this server writes them. A table that reads them in another way has another
/// structure here: it is compared as a whole, once it is the same everywhere.
async fn canonical(
    node: &ConflictsContext,
    suspects: Vec<Suspect>,
) -> anyhow::Result<Vec<Suspect>> {
    let mut by_table: BTreeMap<String, Vec<Suspect>> = BTreeMap::new();
    for suspect in suspects {
        let list = by_table.entry(suspect.table.clone()).or_default();
        list.push(suspect);
    }
    let mut found = Vec::new();
    for (table, rows) in by_table {
        if rows.iter().any(|row| row.key.is_empty()) {
            found.extend(rows);
            continue;
        }
        let keys: Vec<Key> = rows.iter().map(|row| row.key.clone()).collect();
        match node.postgres.rows.canonical_keys(&table, &keys).await {
            Ok(keys) => {
                let rows = rows.into_iter().zip(keys);
                found.extend(rows.map(|(row, key)| Suspect { key, ..row }));
            }
            Err(error) if error.retry() => return Err(error.into()),
            Err(_) => found.push(Suspect {
                skipped_us: rows.iter().filter_map(|row| row.skipped_us).max(),
                deleted_us: rows.iter().filter_map(|row| row.deleted_us).max(),
                ..Suspect::whole(&table, NamedBy::Skipped)
            }),
        }
    }
    Ok(found)
}
