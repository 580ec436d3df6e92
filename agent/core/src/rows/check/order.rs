//! An order to repair a row: the version that it carries, when it expires, and its outcome.

use crate::deadline::Patience;
use crate::ids::NodeId;
use crate::rows::{LARGE_ORDER_MAX, ORDER_MAX, ReadTime, Stamp};
use crate::verify::Key;
use std::collections::BTreeMap;
use std::time::Duration;

/// A row's values: the text of each stored column by its name.
pub type RowValues = BTreeMap<String, Option<String>>;

/// A version's values, or the node that has them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// The row's values.
    Values(RowValues),
    /// The values are too large for a batch. The repairing node fetches the version with this token (see
    /// [`crate::rows::Version::token`]) from this node.
    At(NodeId, u32),
}

impl Content {
    /// The values, if they are included.
    #[must_use]
    pub fn values(&self) -> Option<&RowValues> {
        match self {
            Content::Values(values) => Some(values),
            Content::At(..) => None,
        }
    }

    /// About how much of a message it takes.
    pub(in crate::rows) fn bytes(&self) -> usize {
        let values = self.values().into_iter().flatten();
        values
            .map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len))
            .sum()
    }
}

/// A part of a large value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValuePart {
    /// The text; `None`: the value is NULL.
    pub text: Option<String>,
    /// Does something follow?
    pub more: bool,
}

impl ValuePart {
    /// Characters of a large value that travel at once. Each part makes the server read the whole value.
    /// All releases have the same.
    pub const CHARACTERS: usize = 16 * 1024 * 1024;
}

/// The winning version, which all nodes get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RightVersion {
    /// The version's stamp, if it is known.
    pub stamp: Option<Stamp>,
    /// The version's content.
    pub content: Content,
}

impl RightVersion {
    /// See [`Repair::order_max`].
    pub(in crate::rows) fn order_max(&self) -> Duration {
        match self.content {
            Content::Values(_) => ORDER_MAX,
            Content::At(..) => LARGE_ORDER_MAX,
        }
    }
}

/// An order to repair one row on one node, if that row is unchanged since it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The row.
    pub key: Key,
    /// The transaction that wrote what was seen there; `None`: there was no row.
    pub seen: Option<u32>,
    /// The winning version; `None` removes the row.
    pub right: Option<RightVersion>,
    /// Why, for people.
    pub rule: String,
    /// The time when the node read the row.
    pub read_at: ReadTime,
    /// Set if the version that was seen has lost a collision. The node then records it in full, as an incident.
    pub collision: Option<Collision>,
    /// It stays valid for longer after earlier repairs have expired.
    pub patience: Patience,
}

/// Two rows that a unique index or an exclusion constraint keeps apart, as seen from the one that loses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collision {
    /// The row that keeps the value.
    pub winner: Key,
    /// When the losing version was committed, microseconds; 0 if nobody knows. It identifies the incident on all nodes.
    pub lost_us: i64,
    /// The winner's version. If it is present, the repair applies to [`crate::rows::ANY_VERSION`] of the loser that blocks
    /// it. If that removes the loser, the same transaction writes the winner, so that no application finds the value
    /// free.
    pub replacement: Option<Winner>,
}

/// The version of a collision's winner that a node lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Winner {
    /// As [`Repair::seen`].
    pub seen: Option<u32>,
    /// It has its values.
    pub right: RightVersion,
}

impl Repair {
    /// Does it remove a row that nobody has deleted, until a later repair brings its newest version?
    #[must_use]
    pub fn is_temporary_removal(&self) -> bool {
        self.has_rule(crate::rows::STALE_CONFLICTING_ROW)
    }

    /// Would nothing else show that it has changed a counter? A row that loses a collision is an incident already.
    #[must_use]
    pub fn must_check_counters(&self) -> bool {
        !self.is_temporary_removal() && !self.has_rule(crate::rows::OLDER_CONFLICTING_ROW)
    }

    /// A long rule arrives from another node truncated.
    fn has_rule(&self, rule: &str) -> bool {
        const COMPARED_BYTES: usize = 48;
        let own = self.rule.bytes().take(COMPARED_BYTES);
        own.eq(rule.bytes().take(COMPARED_BYTES))
    }

    /// The time after that reading at which the order expires.
    #[must_use]
    pub fn order_max(&self) -> Duration {
        let right = self.right.as_ref();
        self.patience
            .limit(right.map_or(ORDER_MAX, RightVersion::order_max))
    }
}

/// The outcome of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairOutcome {
    /// It is done.
    Done,
    /// The node holds something else by now, or somebody else is at work on it.
    Raced,
    /// It has come too long after its reading.
    Expired,
    /// Another row, with this key, has the same value of a unique column.
    Blocked(Key),
    /// The server refused it.
    Refused(String),
}
