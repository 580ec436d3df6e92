//! A transaction of another node that can't be applied here: what it has changed, as its provider tells it,
//! and the edge that it came by.
//!
//! Must not know what is done about it.

use crate::daemon::local::providers::Edge;
use crate::daemon::state::context::ConflictsContext;
use crate::durable;
use crate::postgres::{DecodedTransaction, Spool};
use anyhow::{Context, ensure};
use pgaa_core::conflicts::Commit;
use pgaa_core::ids::Lsn;
use pgaa_core::rows::{
    Changes, Picked, Replay, ReplayedRow, StrandedTables, Suspect, merge_message,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// How `test_decoding` prints the message with which a stand-in names the rows that it has queued.
const QUEUED_ROWS: &str = "message: transactional: 1 prefix: pgaa.skipped, ";

/// What a transaction has changed.
pub(super) struct Contents {
    pub(super) changes: Changes,
    /// What it has made of its rows.
    pub(super) replay: Replay,
    /// The tables whose changes are repeated one by one instead.
    merged: BTreeSet<String>,
    /// The keys of the others.
    replayed_keys: BTreeMap<String, Vec<String>>,
    /// Has it queued rows before it did anything else? Only a stand-in does, and no user can forge that.
    is_stand_in: Option<bool>,
    /// The rows that transactions behind it have changed, which are left behind with it, and those that it has queued.
    pub(super) later: Vec<Suspect>,
    /// How many these are.
    pub(super) later_count: usize,
    /// What the one has changed that is being read.
    open: Changes,
    /// Rows that must be inserted where it is not applied.
    pub(super) inserted: Option<Spool>,
    /// Its late changes that become incidents, and the schema version that they were written with.
    pub(super) stranded: Option<(Spool<ReplayedRow>, String)>,
    /// Where the last one ends in their provider's WAL.
    pub(super) end: Lsn,
}

/// What is read of a stream: a transaction, and those that change the same tables just behind it.
#[derive(Clone, Copy)]
pub(super) struct Stretch<'a> {
    pub(super) edge: &'a Edge,
    pub(super) commit: Commit,
    /// How many bytes of WAL behind the transaction are searched.
    pub(super) later: u64,
}

/// Reads transactions from their provider. `version` is that of the first one's failure. `keep` gets each line as well.
pub(super) async fn read(
    node: &ConflictsContext,
    stretch: Stretch<'_>,
    version: Option<&str>,
    mut keep: impl FnMut(&str) -> std::io::Result<()> + Send,
) -> anyhow::Result<Contents> {
    let Stretch {
        edge,
        commit,
        later,
    } = stretch;
    let keys = node.postgres.rows.replicated_keys().await?;
    let former = node.postgres.rows.former_tables().await?;
    let directory = node.settings.paths.skipped_dir();
    durable::make_directory(&directory, 0o700)?;
    let waiting = directory.join(format!("{}-{}.rows", edge.provider, commit.xid));
    let merged = node.postgres.conflicts.merged_tables().await?;
    let mut replayed_keys = keys.clone();
    replayed_keys.retain(|table, _| !merged.contains(table));
    let mut contents = Contents {
        changes: Changes::default(),
        replay: Replay::default(),
        merged,
        replayed_keys,
        is_stand_in: None,
        later: Vec::new(),
        later_count: 0,
        open: Changes::default(),
        inserted: None,
        stranded: None,
        end: Lsn(0),
    };
    let mut stranded = StrandedTables::default();
    if let Some(version) = version {
        stranded = StrandedTables::new(node.postgres.conflicts.stranded_tables(version).await?);
        let rows = Spool::create(&waiting.with_extension("late"))?;
        contents.stranded = Some((rows, version.to_owned()));
    }
    let mut failed = None;
    let take = |told: DecodedTransaction| {
        let picked = stranded.pick(&told.text);
        let text = with_present_name(told.text, &former);
        let taken = match (picked, &mut contents.stranded) {
            (Ok(Picked::Change(row)), Some((rows, _))) => {
                rows.add(&row.table, &row).map_err(Into::into)
            }
            (Ok(Picked::Nothing), _) => Ok(()),
            _ => contents.take(&text, &keys, &waiting),
        };
        if let Err(error) = taken.and_then(|()| Ok(keep(&text)?)) {
            failed.get_or_insert(error);
        }
        if text.starts_with("COMMIT") {
            contents.close(told.at, told.committed_us.unwrap_or(commit.at_us));
        }
    };
    edge.source
        .read_transaction(&edge.slot, commit, later, take)
        .await
        .with_context(|| format!("{} doesn't know what it has changed", edge.provider))?;
    if let Some(error) = failed {
        return Err(error);
    }
    ensure!(
        contents.end > commit.lsn,
        "{} sent only a part of it",
        edge.provider
    );
    if let Some(rows) = &mut contents.inserted {
        rows.finish()?;
    }
    if let Some((rows, _)) = &mut contents.stranded {
        rows.finish()?;
    }
    Ok(contents)
}

/// The line of a table that was renamed since, with its name of today.
fn with_present_name(line: String, former: &BTreeMap<String, String>) -> String {
    let parts = line
        .strip_prefix("table ")
        .and_then(|rest| rest.split_once(": "));
    let renamed = parts.and_then(|(table, change)| Some((former.get(table)?, change)));
    match renamed {
        Some((table, change)) => format!("table {table}: {change}"),
        None => line,
    }
}

impl Contents {
    /// A transaction has ended.
    fn close(&mut self, end: Lsn, committed_us: i64) {
        let changes = std::mem::take(&mut self.open);
        if self.end == Lsn(0) {
            self.changes = changes;
        } else {
            self.later.extend(changes.suspects(committed_us));
            self.later_count += 1;
        }
        self.end = end;
    }

    fn take(
        &mut self,
        line: &str,
        keys: &BTreeMap<String, Vec<String>>,
        waiting: &Path,
    ) -> anyhow::Result<()> {
        if !line.starts_with("BEGIN") {
            self.is_stand_in
                .get_or_insert(line.starts_with("table pgaa.suspects: "));
        }
        if let Some((_, rows)) = line
            .strip_prefix(QUEUED_ROWS)
            .and_then(|rest| rest.split_once(" content:"))
        {
            if self.is_stand_in.replace(false) == Some(true) {
                self.later
                    .extend(serde_json::from_str::<Vec<Suspect>>(rows)?);
            }
            return Ok(());
        }
        if self.end == Lsn(0) {
            self.replay.take(line, &self.replayed_keys)?;
        }
        let repeated = self.open.take(line, keys)?;
        let Some(row) = merge_message(line, &self.merged)?.or(repeated) else {
            return Ok(());
        };
        let rows = match &mut self.inserted {
            Some(rows) => rows,
            None => self.inserted.insert(Spool::create(waiting)?),
        };
        Ok(rows.add(&row.table, &row.columns)?)
    }
}
