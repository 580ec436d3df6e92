//! Rows that applications keep writing, so that two readings never agree.
//!
//! Normally their nodes only lag. But a node that has refused one version, or lacks the row, misses the later ones too.

use super::rule::{at_author, deleted_later};
use super::{RowState, Stamp};
use crate::ids::NodeId;

/// The evidence from two readings of a row with a fence between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Missed {
    /// The place of the node that has written its newest version.
    pub(super) author: usize,
    /// The places of the nodes that still lack what was written before the first reading.
    pub(super) behind: Vec<usize>,
}

/// `None` unless the row certainly exists, and some nodes have missed it.
pub(super) fn find_missed(
    nodes: &[NodeId],
    before: &[RowState],
    after: &[RowState],
) -> Option<Missed> {
    let (earlier, newest) = (newest_live(nodes, before)?, newest_live(nodes, after)?);
    let readings = || before.iter().zip(after);
    let may_be_deleted = deleted_later(nodes, after, earlier)
        || after.iter().any(|one| one.deletes_unknown_after(earlier))
        || readings().any(|(before, after)| before.row.is_some() && after.row.is_none());
    let is_behind = |(before, after): (&RowState, &RowState)| {
        before.row == after.row && after.row.and_then(|row| row.stamp) < Some(earlier)
    };
    let behind: Vec<usize> = readings()
        .enumerate()
        .filter(|(_, pair)| is_behind(*pair))
        .map(|(index, _)| index)
        .collect();
    let author = nodes.iter().position(|node| *node == newest.author)?;
    (!may_be_deleted && newest >= earlier && !behind.is_empty())
        .then_some(Missed { author, behind })
}

/// The newest version, if its author still has it.
fn newest_live(nodes: &[NodeId], states: &[RowState]) -> Option<Stamp> {
    let newest = states.iter().filter_map(|one| one.row?.stamp).max()?;
    at_author(nodes, states, newest).then_some(newest)
}
