//! Conflict reports: a few numbers in the status, and the answer of `pgaa-agent conflict list`.
//!
//! Field names are a public schema, as those of the status are.

use crate::ids::Lsn;
use crate::time::Wall;
use serde::{Deserialize, Serialize};

/// Version of the JSON document.
pub const SCHEMA_VERSION: u32 = 1;

/// Conflicts that this node met in some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConflictCounts {
    /// Changes that met a row of another node, or none.
    pub lines: u64,
    /// The conflicts in which neither node knew of the other's change.
    pub conflicts: u64,
    /// Ordinary updates of a row that another node had written last: no conflict.
    pub ordinary: u64,
    /// Updates of which nobody can tell any more.
    pub unsure: u64,
    /// Decided by clocks that could not be trusted.
    pub untrusted_clock: u64,
}

/// The status report's section on conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConflictsReport {
    /// Are conflicts recorded?
    pub reading: bool,
    /// If not, why; ends in the next step.
    pub off: Option<String>,
    /// The conflicts in the last hour.
    pub hour: ConflictCounts,
    /// The conflicts in the last day.
    pub day: ConflictCounts,
    /// How many conflicts the agent has counted since it started.
    #[serde(default)]
    pub since_start: u64,
    /// Always 0. It stays for those who read the JSON.
    pub behind_bytes: u64,
    /// Always `None`, likewise.
    pub gap: Option<String>,
}

/// The filters of a conflict report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ConflictQuery {
    /// Conflicts since then.
    pub since: Wall,
    /// The table to select: "schema.table", or the table alone.
    pub table: Option<String>,
    /// The names of the two nodes whose conflicts are selected.
    pub pair: Option<(String, String)>,
    /// The maximum number of listed conflicts.
    pub limit: u32,
}

/// The answer of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictReport {
    /// [`SCHEMA_VERSION`].
    pub schema_version: u32,
    /// The reporting node. Each node records the conflicts of the changes that it receives.
    pub node: String,
    /// When.
    pub at: Wall,
    /// Since when.
    pub since: Wall,
    /// How many there were.
    pub counts: ConflictCounts,
    /// The tables with the most, the most first.
    pub tables: Vec<HotSpot>,
    /// The keys with the most.
    pub keys: Vec<HotSpot>,
    /// The pairs of nodes with the most.
    pub pairs: Vec<HotSpot>,
    /// Single ones, newest first.
    pub conflicts: Vec<ShownConflict>,
    /// Advice on reducing conflicts.
    pub advice: Vec<String>,
    /// Comments that would end some.
    #[serde(default)]
    pub suggestions: Vec<Suggestion>,
    /// Why conflicts are not recorded, if they aren't.
    pub off: Option<String>,
}

/// A comment that would merge concurrent updates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suggestion {
    /// "public.orders"
    pub table: String,
    /// The SQL that sets it.
    pub statement: String,
    /// Is it `@merge(add)`, not `@merge(columns)`?
    pub is_counter: bool,
}

impl Suggestion {
    /// The suggestion, with its condition, which only the application's author can judge.
    #[must_use]
    pub fn text(&self) -> String {
        if self.is_counter {
            format!("if the column is a counter: {}", self.statement)
        } else {
            format!(
                "if edits of different columns may both stay: {}",
                self.statement
            )
        }
    }
}

/// A table or key with many conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotSpot {
    /// "public.orders", "public.orders id=5", "db1 - db2".
    pub name: String,
    /// How many.
    pub conflicts: u64,
}

/// One conflict; the names are those of the columns of `pgaa.conflict_history`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "see the comments on the table's columns")]
pub struct ShownConflict {
    pub conflict_id: i64,
    pub local_conflict_time: Wall,
    pub object_schema: String,
    pub object_name: String,
    pub object_key: Option<String>,
    pub remote_node: String,
    pub remote_txid: u32,
    pub remote_commit_time: Wall,
    pub remote_commit_lsn: Lsn,
    pub conflict_type: String,
    pub conflict_resolution: String,
    pub local_tuple_origin: Option<String>,
    pub local_commit_time: Option<Wall>,
    pub concurrent: Option<bool>,
    pub clock_trusted: bool,
    pub local_tuple: Option<serde_json::Value>,
    pub remote_tuple: Option<serde_json::Value>,
}

/// A table, a key or a pair with this share of all conflicts is worth a word of its own, percent.
const HOT_PERCENT: u64 = 50;

/// Fewer conflicts than this show no pattern.
const PATTERN_MIN: u64 = 10;

/// Advice on reducing conflicts.
#[must_use]
pub fn conflict_advice(report: &ConflictReport) -> Vec<String> {
    let total = report.counts.conflicts;
    let mut advice: Vec<String> = report.suggestions.iter().map(Suggestion::text).collect();
    if report.counts.untrusted_clock > 0 {
        advice.push(format!(
            "{} were decided while the clocks differed too much to order the updates: pgaa-agent clock",
            report.counts.untrusted_clock
        ));
    }
    if total < PATTERN_MIN {
        return advice;
    }
    let hot = |list: &[HotSpot]| {
        let share = |hot: &&HotSpot| hot.conflicts.saturating_mul(100) >= total * HOT_PERCENT;
        list.first().filter(share).cloned()
    };
    let part = |hot: &HotSpot| format!("{} of {total}", hot.conflicts);
    if let Some(key) = hot(&report.keys) {
        advice.push(format!(
            "{} are on the one row {}: a counter or a status that all nodes write. Declare a merge rule for it, or \
             write it on one node only",
            part(&key),
            key.name
        ));
    } else if let Some(table) = hot(&report.tables) {
        advice.push(format!(
            "{} are in {}: give each of its rows a home, by user, tenant or key: one node or region writes the row, \
             and the others only read it until a failover",
            part(&table),
            table.name
        ));
    }
    if let Some(pair) = hot(&report.pairs).filter(|_| report.pairs.len() > 1) {
        advice.push(format!(
            "{} are between {}: the same rows are written at both. Route their writers to one of \
             the two",
            part(&pair),
            pair.name
        ));
    }
    if advice.is_empty() {
        advice.push(
            "they are spread over tables and nodes: write each row in one region only; an active-active mesh can't \
             spread the load of writes to the same rows"
                .to_owned(),
        );
    }
    advice
}
