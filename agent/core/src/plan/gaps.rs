//! Edges whose slots another reader has advanced. A peer relays what is missing, or else this node is resynchronised.

use super::Inputs;
use crate::cluster::record::EdgeState;
use crate::observed::{PostgresFacts, Route};
use crate::timer::LongTimer;

/// How long a relay may fail to advance before the gap counts as lost.
pub const RELAY_MAX: LongTimer = LongTimer::seconds(30, 10);

/// The state of a subscription's edge, if its stream has a gap.
pub(super) fn gap_state(
    inputs: &Inputs<'_>,
    postgres: &PostgresFacts,
    subscription: &str,
) -> Option<(EdgeState, &'static str)> {
    let (_, since) = inputs.memory.gaps.get(subscription)?;
    let has_peer = postgres.subscriptions.values().any(|it| !it.order.has_gap);
    // A position stands still while one long transaction is applied, or waits for a lock.
    let is_applying = |name: &str| {
        let order = postgres.subscriptions.get(name).map(|it| &it.order);
        order.is_some_and(|it| it.is_in_transaction && it.awaited.is_none())
    };
    // The peer's worker applies what is relayed.
    let is_applying = is_applying(subscription)
        || matches!(&postgres.subscriptions.get(subscription)?.order.route, Route::Relayed(peer) if is_applying(peer));
    let state = if has_peer && (is_applying || inputs.now.since(*since) < RELAY_MAX.get()) {
        EdgeState::Down
    } else {
        EdgeState::NeedsResync
    };
    Some((
        state,
        "another reader has consumed changes from this node's slot",
    ))
}
