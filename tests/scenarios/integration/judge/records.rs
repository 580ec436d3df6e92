//! What the nodes have recorded about the rows of one seed. Must not change anything.

use super::model::order::Commit;
use super::model::{Collision, Key, Version, Write};
use super::tables::spellings;
use super::trial::Trial;
use anyhow::Result;
use serde::Deserialize;
use serde_json::Value;

/// A row of `pgaa.conflict_history`, `repairs`, `suspects` or `incident`.
#[derive(Deserialize)]
pub struct Record {
    pub node: String,
    pub source: String,
    pub columns: Value,
    /// The commit times of both sides of a conflict.
    pub commits_us: [Option<i64>; 2],
}

impl Record {
    pub fn names(&self, key: Key) -> bool {
        let columns = &self.columns;
        let values = [
            &columns["object_key"],
            &columns["key"][0],
            &columns["other_key"][0],
        ];
        let spellings = spellings(key);
        let mut texts = values.into_iter().filter_map(Value::as_str);
        texts.any(|text| {
            spellings
                .iter()
                .any(|one| one == text.trim_start_matches("id="))
        })
    }

    pub fn is_incident(&self, kind: &str) -> bool {
        self.source == "incident" && self.columns["kind"] == kind
    }

    /// Does it say that a node could not write a change of this key? That node has missed a version of the row.
    pub fn refuses(&self, key: Key) -> bool {
        self.columns["conflict_type"] == "skipped_change" && self.names(key)
    }

    fn arrived_with(&self, commit: &Commit) -> bool {
        self.commits_us[1] == Some(commit.committed_us)
    }

    /// Does it say that this transaction's write of the key has met a conflict?
    pub fn accuses(&self, commit: &Commit, key: Key) -> bool {
        // The entries of the table without a key have the same numbers as some keys.
        self.arrived_with(commit) && self.names(key) && self.columns["object_name"] != "journal"
    }

    /// The version of the row that a repair or an incident has discarded.
    fn discarded(&self) -> Option<Version> {
        let row = self
            .columns
            .get("lost_row")
            .or(self.columns.get("before"))?;
        row["version"].to_string().trim_matches('"').parse().ok()
    }

    pub fn collision(&self) -> Option<Collision> {
        let (loser, removed) = (self.discarded()?, self.is_incident("removed"));
        (removed || self.is_incident("undone")).then_some(Collision { loser, removed })
    }

    pub fn documents(&self, write: &Write) -> bool {
        self.discarded() == Some(write.version)
            || self.commits_us.contains(&Some(write.committed_us)) && self.names(write.key)
    }
}

/// Reads the records of all running nodes.
pub fn read(trial: &Trial) -> Result<Vec<Record>> {
    // Older releases have no table of incidents.
    const SOURCES: &str = "select relname from pg_class where relnamespace = 'pgaa'::regnamespace
        and relname in ('conflict_history', 'repairs', 'suspects', 'incident')";
    let mut records = Vec::new();
    for node in trial.running() {
        let sources = trial.query(node, SOURCES)?;
        let node = trial.node(node);
        let queries = sources
            .iter()
            .map(|source| query(node.name(), source, &trial.tables.prefix));
        for line in node.sql(&queries.collect::<String>())?.lines() {
            records.push(serde_json::from_str(line)?);
        }
    }
    Ok(records)
}

fn query(node: &str, source: &str, prefix: &str) -> String {
    let schema = if source == "conflict_history" {
        "object_schema"
    } else {
        "relation"
    };
    format!(
        "select jsonb_build_object('node', '{node}', 'source', '{source}',
                    'columns', jsonb_strip_nulls(j #- '{{before,body}}' #- '{{after,body}}'),
                    'commits_us', array[extract(epoch from (j->>'local_commit_time')::timestamptz) * 1e6,
                                        extract(epoch from (j->>'remote_commit_time')::timestamptz) * 1e6]::int8[])
           from pgaa.{source} as r, to_jsonb(r) as j where starts_with(r.{schema}, '{prefix}');"
    )
}
