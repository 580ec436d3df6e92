//! Rows that may not be the same on all nodes: who is right about them, and repairing the others.
//!
//! Concurrent writes of one key can leave nodes different: an update meets a delete, or two rows get one unique value.
//! Such rows are *queued* for comparison: those with a conflict, and those that a node has deleted itself. They are
//! compared on all nodes behind a fence and, where they differ, made equal by one rule (`rule`).
//!
//! Must not know how a row is read or written.

mod changing;
mod check;
mod collision;
mod collision_lease;
mod collision_rule;
mod decoded;
mod departing;
pub mod incident;
mod lockstep;
mod overdue;
mod races;
mod repair;
mod row_change;
mod rule;
#[cfg(test)]
mod tests;

pub use check::{
    CheckedTable, Collision, ComparisonFailure, Content, Repair, RepairOutcome, RightVersion,
    RowValues, Rows, ValuePart, Winner, check_rows,
};
pub use collision_lease::{CollisionLease, CollisionLeases};
pub use collision_rule::{key_of, wins_collision};
pub use decoded::{DecodedChange, DecodedRow, decode_removal, decode_write};
pub use departing::rows_that_need_me;
pub use overdue::OverdueRepairs;
pub use races::{DeleteWatch, MeshProgress, WalStep};
pub use row_change::row_change;
pub use rule::{Reason, RowResolution, resolve_row};

use crate::ids::NodeId;
use crate::replication::tables::TablesReport;
use crate::verify::{Key, RowHash};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The identity of a row version: its commit time and the node that committed it, in the order of last-update-wins.
/// Origin numbers differ between nodes; this doesn't.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// Microseconds since 1970-01-01 UTC, by the author's clock.
    pub at_us: i64,
    /// The node whose transaction it was.
    pub author: NodeId,
}

/// A version of a row as one node holds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// `None` where the server doesn't know any more: frozen long ago, or copied by a join.
    pub stamp: Option<Stamp>,
    /// The hash of the values.
    pub hash: RowHash,
    /// The transaction that wrote it on that node (`xmin`): a repair changes only what was seen.
    pub token: u32,
    /// Was it put there by a repair? Then it is no witness of what its author did.
    pub repaired: bool,
}

/// A [`Version::token`] that matches whichever version the node has. No transaction has this ID.
pub const ANY_VERSION: u32 = 0;

/// The state of one key on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RowState {
    /// The row, if there is one.
    pub row: Option<Version>,
    /// When this node itself deleted it last, as far as that is known; microseconds.
    pub deleted_us: Option<i64>,
    /// Own deletes before this time are unknown; `None`: this node has known them all.
    pub deletes_since_us: Option<i64>,
    /// The time of a delete of this node that had too many rows to list, if the row arrived here only after that had begun.
    pub bulk_deleted_us: Option<i64>,
    /// Has this node ordered repairs of it that may still be in transit?
    pub ordered: bool,
    /// When the newest change of it was committed that this node has skipped; microseconds. Of a version
    /// that is no newer this node doesn't know whether it was changed or deleted later.
    pub skipped_us: Option<i64>,
    /// Is this node about to be emptied, or to leave? It may lack changes, so only its own writes count. The node that runs the check sets
    /// this field and `is_merged`.
    pub is_departing: bool,
    /// Is the table merged? It is set only for a departing node.
    pub is_merged: bool,
}

/// Why a row goes that another one has the unique value of; for the list of repairs.
pub const OLDER_CONFLICTING_ROW: &str = "an older row with the same unique value";

/// Why a row returns to an earlier version.
pub const UNDONE_UPDATE: &str = "an older update to the unique value of another row";

/// The reason for removing a row briefly: this copy is stale, and its newest version no longer has the unique value. By
/// that the two may not be compared: the one that arrives is in nobody's way. So two rows that have swapped their
/// values come through, too.
pub const STALE_CONFLICTING_ROW: &str =
    "an outdated row with the same unique value: its newest version follows";

/// When a repair that was ordered is carried out at the latest, by the clock of the node that does it: after that it is
/// refused. A repair that was in transit for longer may bring back a row that was deleted meanwhile.
pub const ORDER_MAX: Duration = Duration::from_secs(5);

/// The expiry of a repair whose row is too large for a batch. The repairing node has to fetch its values first.
pub const LARGE_ORDER_MAX: Duration = Duration::from_secs(30);

/// When nobody waits for a repair any more that was ordered: [`ORDER_MAX`], a lock that is waited
/// for, and some reserve.
pub const ORDERED_FOR: Duration = Duration::from_secs(10);

/// The outcome for a queued key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueOutcome {
    /// The key is checked again.
    Stays,
    /// It stays, and this node's orders are over.
    OrdersOver,
    /// It goes, and with it the time of this node's own delete.
    Goes,
}

/// Decides whether a row that is equal on all nodes leaves the queue. `ordered` is how long ago this node has ordered
/// repairs of it, `awaited` whether another node's may still be in transit: until they are over the own delete is
/// remembered, because it decides against them.
#[must_use]
pub fn queue_outcome(ordered: Option<Duration>, awaited: bool) -> QueueOutcome {
    match ordered {
        Some(age) if age < ORDERED_FOR => QueueOutcome::Stays,
        Some(_) => QueueOutcome::OrdersOver,
        None if awaited => QueueOutcome::Stays,
        None => QueueOutcome::Goes,
    }
}

/// How the check stands on one node, for its status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsView {
    /// Rows, and whole tables, that this node has named and that were not seen to be equal yet.
    pub waiting: u64,
    /// Are there any among them that a removed member may have written last? Until they are compared there may be
    /// only one copy of them.
    #[serde(default)]
    pub lost: bool,
    /// Was the list empty once since the agent started?
    pub checked: bool,
    /// Rows that this node's checks have repaired since its agent started. The report's JSON keeps its keys.
    #[serde(rename = "mended")]
    pub repaired: u64,
    /// Why nothing can be checked now, in words.
    pub blocked: Option<String>,
    /// Rows that can't be repaired, and why.
    pub problems: Vec<String>,
    /// Tables in which the last `verify` on this node found rows that differ, and left them.
    #[serde(default)]
    pub differing: BTreeSet<String>,
    /// Tables that differ until an operator chooses the node that is right.
    #[serde(default)]
    pub diverged: BTreeSet<String>,
    /// Tables that may be such, and wait to be compared.
    #[serde(default)]
    pub unverified: BTreeSet<String>,
    /// The checks of such tables that have been failing for a while, and why.
    #[serde(default)]
    pub delayed: BTreeMap<String, String>,
    /// For each table, the rows that a repair has removed here and not yet written again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<String, u64>,
    /// Incidents that nobody has decided yet.
    #[serde(default)]
    pub incidents: incident::IncidentCounts,
}

/// The maximum number of unrepairable rows that are listed.
const PROBLEMS_MAX: usize = 20;

impl RowsView {
    /// Takes how many are waiting, and whether a removed member may have written some last. Has anything changed?
    pub fn set_waiting(&mut self, waiting: u64, lost: bool) -> bool {
        let checked = self.checked || waiting == 0;
        // Their tables may be gone.
        let solved = waiting == 0 && !self.problems.is_empty();
        if solved {
            self.problems.clear();
        }
        let changed = (self.waiting, self.lost, self.checked) != (waiting, lost, checked);
        (self.waiting, self.lost, self.checked) = (waiting, lost, checked);
        changed || solved
    }

    /// Is everything that was named known to be the same on all nodes?
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.checked && self.waiting == 0 && self.unverified.is_empty()
    }

    /// Why queued rows can't be compared, if there are any.
    #[must_use]
    pub fn blocked_by(&self) -> Option<&str> {
        self.blocked.as_deref().filter(|_| self.waiting > 0)
    }

    /// Takes why nothing can be checked. Has anything changed?
    pub fn set_blocked(&mut self, blocked: Option<String>) -> bool {
        let changed = self.blocked != blocked;
        self.blocked = blocked;
        changed
    }

    /// Adds a round's results. Has anything changed?
    pub fn conclude_round(&mut self, repaired: usize, mut problems: Vec<String>) -> bool {
        problems.truncate(PROBLEMS_MAX);
        let changed = repaired > 0 || problems != self.problems;
        self.repaired = self.repaired.saturating_add(repaired as u64);
        self.problems = problems;
        changed
    }
}

/// Can the rows of a table be compared?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparable {
    /// Yes.
    Now,
    /// The table can be compared once it exists, is replicated and has the same definition on all nodes.
    Later,
    /// It is on no node any more, or it isn't replicated.
    Never,
}

/// Judges a table by what a node reports of all tables.
#[must_use]
pub fn classify_table(table: &str, tables: &TablesReport) -> Comparable {
    let is_in = |list: &[String]| list.iter().any(|name| name == table);
    if is_in(&tables.differing) || tables.waiting.iter().any(|one| one.table == table) {
        return Comparable::Later;
    }
    if is_in(&tables.replicated) {
        Comparable::Now
    } else {
        Comparable::Never
    }
}

/// The time of a reading, by the reading node's clock. Repairs expire some time after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadTime {
    /// Random for each start of its agent.
    pub run: u64,
    /// Milliseconds of that agent's monotonic clock.
    pub at_ms: u64,
}

impl ReadTime {
    /// The time that is left to carry out an order, which is valid for `max` after this observation. `None` if it
    /// has expired.
    #[must_use]
    pub fn valid_for(self, now: ReadTime, max: Duration) -> Option<Duration> {
        let age = Duration::from_millis(now.at_ms.checked_sub(self.at_ms)?);
        if self.run == now.run {
            max.checked_sub(age)
        } else {
            None
        }
    }
}

/// The reason why a row is queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueReason {
    /// A conflict that the server logged.
    Conflict,
    /// This node deleted it.
    Delete,
    /// A comparison of whole tables found it different.
    Verify,
    /// The row was repaired, and needs another check.
    Repair,
    /// It was written while another node changed its table.
    Schema,
    /// A transaction that has changed it was skipped here.
    Skipped,
    /// A member that was removed may have written it last, and not every other one has that.
    Lost,
}

impl QueueReason {
    /// As it stands in the list.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            QueueReason::Conflict => "conflict",
            QueueReason::Delete => "delete",
            QueueReason::Verify => "verify",
            QueueReason::Repair => "repair",
            QueueReason::Schema => "schema",
            QueueReason::Skipped => "skipped",
            QueueReason::Lost => "lost",
        }
    }
}

/// A row that may not be the same on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueuedKey {
    /// schema.table, quoted where needed.
    pub table: String,
    /// The primary key: the text of each column, in the order of the key's index.
    pub key: Key,
    /// Are these only the beginnings of the values? All rows that begin so are meant; without any
    /// values the whole table.
    pub cut: bool,
    /// Why.
    pub by: QueueReason,
    /// When this node deleted it itself, or when a change was committed that deletes it and that this node
    /// has skipped; microseconds since 1970-01-01 UTC.
    pub deleted_us: Option<i64>,
    /// See [`RowState::skipped_us`].
    pub skipped_us: Option<i64>,
    /// Where this node has moved the row, by changing its key or partition: table and key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<(String, Key)>,
}

impl QueuedKey {
    /// All rows of a table: it is compared as a whole.
    #[must_use]
    pub fn whole_table(table: &str, by: QueueReason) -> QueuedKey {
        QueuedKey {
            table: table.to_owned(),
            key: Key::new(),
            cut: true,
            by,
            deleted_us: None,
            skipped_us: None,
            moved_to: None,
        }
    }

    /// One row.
    #[must_use]
    pub fn row(table: &str, key: &Key, by: QueueReason) -> QueuedKey {
        QueuedKey {
            key: key.clone(),
            cut: false,
            ..QueuedKey::whole_table(table, by)
        }
    }
}
