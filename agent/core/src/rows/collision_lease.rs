//! Lets one node at a time decide the collisions of a table. Two that read changing rows at different moments could choose opposite winners.

use super::{ComparisonFailure, ORDER_MAX, ORDERED_FOR, Rows};
use crate::ids::NodeId;
use crate::time::Mono;
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::time::Duration;

/// A request of the node that decides. The durations are those for which its repairs are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CollisionLease {
    /// Before it reads the rows.
    Acquire(Duration),
    /// While it waits for a fence, and before it orders repairs. Fails if another node has had the table since.
    Renew(Duration),
    /// None of its repairs is in transit.
    Release,
}

/// One node's grants: each table's holder, and the expiry.
#[derive(Debug, Default)]
pub struct CollisionLeases(BTreeMap<String, (NodeId, Mono)>);

impl CollisionLeases {
    /// Returns whether `from` has the table.
    pub fn answer(&mut self, table: &str, from: NodeId, lease: CollisionLease, now: Mono) -> bool {
        let held = self.0.get(table).copied();
        let is_own = held.is_some_and(|(holder, _)| holder == from);
        let valid = match lease {
            CollisionLease::Acquire(valid)
                if is_own || held.is_none_or(|(_, until)| until <= now) =>
            {
                valid
            }
            CollisionLease::Renew(valid) if is_own => valid,
            CollisionLease::Release if is_own => return self.0.remove(table).is_some(),
            CollisionLease::Acquire(_) | CollisionLease::Renew(_) | CollisionLease::Release => {
                return false;
            }
        };
        let until = now.plus(valid + ORDERED_FOR.saturating_sub(ORDER_MAX));
        self.0.insert(
            table.to_owned(),
            (from, held.map_or(until, |it| it.1.max(until))),
        );
        true
    }
}

/// Have all nodes agreed?
pub(super) async fn request_lease<H: Rows>(
    host: &H,
    table: &str,
    lease: CollisionLease,
) -> Result<bool, ComparisonFailure> {
    let mut nodes = host.nodes();
    nodes.sort_unstable();
    // Ask the first node before the others, so that two requesters can't each get a part of the grants.
    if matches!(lease, CollisionLease::Acquire(_))
        && !nodes.is_empty()
        && !host.lease(nodes.remove(0), table, lease).await?
    {
        return Ok(false);
    }
    Ok(
        !try_join_all(nodes.into_iter().map(|node| host.lease(node, table, lease)))
            .await?
            .contains(&false),
    )
}
