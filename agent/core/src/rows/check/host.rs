//! What the check needs from the nodes: readings, fences and repairs.

use super::{ComparisonFailure, Content, Repair, RepairOutcome};
use crate::deadline::Patience;
use crate::ids::NodeId;
use crate::rows::collision_lease::CollisionLease;
use crate::rows::{ReadTime, RowState};
use crate::verify::Key;
use std::future::Future;
use std::time::Duration;

/// The nodes whose rows are checked.
pub trait Rows: Sync {
    /// The node that checks.
    fn me(&self) -> NodeId;
    /// All nodes that must agree.
    fn nodes(&self) -> Vec<NodeId>;
    /// Reads the state of these keys on a node, in their order, with the time of the reading.
    fn read_states(
        &self,
        node: NodeId,
        table: &str,
        keys: &[Key],
    ) -> impl Future<Output = Result<(ReadTime, Vec<RowState>), ComparisonFailure>> + Send;
    /// Like [`Rows::read_states`], but a node may omit its latest deletes if it has all these rows, or if those deletes
    /// have raced with nothing. Reading them from its WAL is expensive.
    fn read_versions(
        &self,
        node: NodeId,
        table: &str,
        keys: &[Key],
    ) -> impl Future<Output = Result<(ReadTime, Vec<RowState>), ComparisonFailure>> + Send {
        self.read_states(node, table, keys)
    }
    /// Returns when everything that was committed on any node before the call has arrived on all.
    fn fence(&self) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
    /// Fetches the values of these versions (see [`crate::rows::Version::token`]), if the node still has them. A row of a merged
    /// table is never fetched as [`crate::rows::ANY_VERSION`]: changes in transit must count exactly once.
    fn fetch(
        &self,
        node: NodeId,
        table: &str,
        versions: &[(Key, u32)],
    ) -> impl Future<Output = Result<Vec<Option<Content>>, ComparisonFailure>> + Send;
    /// Notes, to survive a crash, that repairs of these rows are being ordered, and for how long the orders are
    /// valid.
    fn ordering(
        &self,
        table: &str,
        keys: &[Key],
        valid: Duration,
    ) -> impl Future<Output = Result<(), ComparisonFailure>> + Send;
    /// For all repairs of this round.
    fn patience(&self) -> Patience {
        Patience::default()
    }
    /// Asks a node for the right to decide the collisions of a table. Returns whether this node has it there.
    fn lease(
        &self,
        _node: NodeId,
        _table: &str,
        _lease: CollisionLease,
    ) -> impl Future<Output = Result<bool, ComparisonFailure>> + Send {
        std::future::ready(Ok(true))
    }
    /// Is a member missing among [`Rows::nodes`]? Then the others are no majority that could decide about a row.
    fn is_partial(&self) -> bool {
        false
    }
    /// Has a node answered so slowly since the last call that a repair could expire while it waits for others?
    fn take_congestion(&self) -> bool {
        false
    }
    /// The places of the nodes that have read damaged pages.
    fn damaged(&self) -> Vec<usize> {
        Vec::new()
    }
    /// Records an incident before rows of this table are restored that may have been deleted.
    fn note_doubtful_restore(
        &self,
        _table: &str,
    ) -> impl Future<Output = Result<(), ComparisonFailure>> + Send {
        std::future::ready(Ok(()))
    }
    /// The place of the node that an operator has declared right.
    fn chosen(&self) -> Option<usize> {
        None
    }
    /// Repairs rows on a node, each for itself; the outcomes in the same order.
    fn repair(
        &self,
        node: NodeId,
        table: &str,
        repairs: &[Repair],
    ) -> impl Future<Output = Result<Vec<RepairOutcome>, ComparisonFailure>> + Send;
}
