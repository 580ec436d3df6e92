//! Edges whose slots another reader has advanced. A peer relays what is missing, or else this node is resynchronised.

use super::Inputs;
use crate::cluster::record::EdgeState;
use crate::observed::{OrderFacts, PostgresFacts, Route};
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
    let is_advancing = inputs.now.since(*since) < RELAY_MAX.get();
    let state = if has_peer && (is_advancing || is_being_applied(postgres, subscription)) {
        EdgeState::Down
    } else {
        EdgeState::NeedsResync
    };
    Some((
        state,
        "another reader has consumed changes from this node's slot",
    ))
}

/// Is the subscription's worker, or that of the peer which relays it, applying a transaction? The position stands still during a long
/// one. A worker that waits for another node's position doesn't count, because that position may be in the gap.
fn is_being_applied(postgres: &PostgresFacts, subscription: &str) -> bool {
    let order_of = |name: &str| postgres.subscriptions.get(name).map(|it| &it.order);
    let is_applying = |it: &OrderFacts| it.is_in_transaction && it.awaited.is_none();
    order_of(subscription).is_some_and(|own| {
        is_applying(own)
            || matches!(&own.route, Route::Relayed(peer) if order_of(peer).is_some_and(is_applying))
    })
}
