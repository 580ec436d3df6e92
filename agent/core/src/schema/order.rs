//! Schema changes that arrive out of order, because their author was cut off right after its commit.
//!
//! The order of the node with the later lease counts. A node that can't reach the same schema is resynchronised.
//! Must not know how changes are run, nor how a node is resynchronised. See `docs/design/schema-order.md`.

use crate::ids::{Lsn, NodeId};
use crate::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// Schemas that differ for so long, while no change arrives, stay different. Owners and roles follow a change
/// by some seconds.
const DIFFERENT_MAX: Duration = Duration::from_secs(15);

/// The schema changes that a server has run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SchemaProgress {
    /// The number of the newest change of each node.
    pub newest: BTreeMap<NodeId, i64>,
    /// Where its WAL was when it ran the last change of another node.
    pub changed_at: Lsn,
    /// Where its WAL ends.
    pub wal: Lsn,
}

impl SchemaProgress {
    /// Has it run this change of a node?
    #[must_use]
    pub fn has_run(&self, author: NodeId, number: i64) -> bool {
        self.newest.get(&author) >= Some(&number)
    }
}

/// How a schema change of another node relates to those that were run here. Of several in one transaction the
/// greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeOrder {
    /// It was run here already: a third node has passed it on.
    Repeated,
    /// The change's author knew all changes that this node has.
    Next,
    /// Changes of a later lease are here already.
    Late,
    /// The change's author didn't know a change that this node has from an earlier lease.
    Overtaking,
}

/// The end of an edge that has a schema that the mesh can't follow, and is resynchronised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Diverged {
    /// This node.
    Subscriber,
    /// The node whose changes arrive here.
    Provider,
}

impl ChangeOrder {
    /// The end that has diverged if such a change can't be applied.
    #[must_use]
    pub fn diverged(self) -> Option<Diverged> {
        match self {
            ChangeOrder::Repeated | ChangeOrder::Next => None,
            ChangeOrder::Late => Some(Diverged::Provider),
            ChangeOrder::Overtaking => Some(Diverged::Subscriber),
        }
    }
}

/// The time for which the schema of this node has differed from that of another one.
#[derive(Debug, Default)]
pub struct SchemaDifference {
    /// The changes that both had run, and when the schemas were first found different with these.
    first: Option<((u64, u64), Mono)>,
}

impl SchemaDifference {
    /// Notes that the schemas differ while the two nodes have run these changes. Returns whether that is final.
    pub fn note_difference(&mut self, changes: (u64, u64), now: Mono) -> bool {
        self.first = self.first.filter(|(before, _)| *before == changes);
        let (_, since) = self.first.get_or_insert((changes, now));
        now.since(*since) >= DIFFERENT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_not_final_while_changes_arrive() {
        let mut difference = SchemaDifference::default();
        assert!(!difference.note_difference((5, 4), Mono(0)));
        assert!(!difference.note_difference((5, 5), Mono(20_000)));
        assert!(!difference.note_difference((5, 5), Mono(34_000)));
        assert!(difference.note_difference((5, 5), Mono(35_000)));
    }
}
