//! A comparison's interface to the nodes.

use super::ComparisonProgress;
use crate::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;

/// A primary key: the text of each of its columns, in the order of the key.
pub type Key = Vec<String>;

/// Two independent 64-bit hashes of a row.
pub type RowHash = [i64; 2];

/// Keys above `after` up to and including `upto`, in the order of the primary key's index.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Range {
    /// The key below the first; `None` for the table's beginning.
    pub after: Option<Key>,
    /// The last key; `None` for the table's end.
    pub upto: Option<Key>,
}

/// The count and hash of one node's rows in a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest {
    /// How many rows.
    pub rows: u64,
    /// The exclusive or of their hashes. No two rows of a table are equal, since the key counts.
    pub hash: RowHash,
}

/// Why a table could not be compared, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComparisonFailure(pub String);

impl fmt::Display for ComparisonFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The nodes whose tables are compared.
pub trait Tables: Sync {
    /// Offers the keys of rows that may differ, when there are too many to keep. The comparison continues if they are taken.
    fn drain(
        &self,
        _table: &str,
        _suspects: &mut BTreeSet<Key>,
    ) -> impl Future<Output = Result<(), ComparisonFailure>> + Send {
        std::future::ready(Ok(()))
    }
    /// The node that compares: it sets the ranges.
    fn me(&self) -> NodeId;
    /// All nodes, `me` among them.
    fn nodes(&self) -> Vec<NodeId>;
    /// Hashes a range.
    fn digest(
        &self,
        node: NodeId,
        table: &str,
        range: &Range,
    ) -> impl Future<Output = Result<Digest, ComparisonFailure>> + Send;
    /// The key of the row number `step` in a range; `None` when it has fewer rows.
    fn bound(
        &self,
        node: NodeId,
        table: &str,
        range: &Range,
        step: u64,
    ) -> impl Future<Output = Result<Option<Key>, ComparisonFailure>> + Send;
    /// The rows of a small range.
    fn rows(
        &self,
        node: NodeId,
        table: &str,
        range: &Range,
    ) -> impl Future<Output = Result<BTreeMap<Key, RowHash>, ComparisonFailure>> + Send;
    /// The rows with these keys.
    fn read_hashes(
        &self,
        node: NodeId,
        table: &str,
        keys: &[Key],
    ) -> impl Future<Output = Result<BTreeMap<Key, RowHash>, ComparisonFailure>> + Send;
    /// Returns when everything that was committed on any node before the call has arrived on all.
    fn fence(&self) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
    /// Rests between two ranges, so that the nodes' applications don't notice.
    fn rest(&self) -> impl Future<Output = ()> + Send;
    /// The comparison of a table has come so far.
    fn compared(&self, table: &str, done: &ComparisonProgress);
}
