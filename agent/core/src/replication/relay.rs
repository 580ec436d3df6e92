//! Chooses the peer that relays the transactions that this node can't get from their authors: see
//! `docs/design/causal-order.md`.
//!
//! A stream that waits for an author proves that its provider has what is missing, so that provider relays. One peer relays
//! for all such authors: two relays could each wait for what the other has next.
//!
//! Must not know how streams are observed or changed.

use crate::ids::{Lsn, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Heartbeats advance a healthy stream once a second, so one that hasn't advanced for this long stands still.
pub const STILL: Duration = Duration::from_secs(2);

/// A wait for a relayed author within the relay itself ends only with another relay. So long it may be a restart.
const CYCLE_MIN: Duration = Duration::from_secs(5);

/// A silent relay may be decoding a large transaction, which another stream would start over. It is trusted this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Whether a provider's own stream can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supply {
    /// It runs, or would run.
    Available,
    /// Nothing comes through it.
    Unavailable,
    /// This node can't or won't apply its next transaction, whoever sends that.
    Held,
}

/// The position that an apply worker waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// The node whose transactions are missing.
    pub author: NodeId,
    /// The awaited position.
    pub position: Lsn,
    /// The time waited so far.
    pub time: Duration,
}

/// One inbound edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stream {
    /// Can it be used?
    pub supply: Supply,
    /// The position that an apply worker waits for.
    pub wait: Option<Wait>,
    /// Is its worker in a transaction, without such a wait?
    pub is_applying: bool,
    /// The time since any stream last applied a transaction of this provider.
    pub still_for: Duration,
}

/// All inbound edges, by provider.
pub type Streams = BTreeMap<NodeId, Stream>;

/// A peer whose stream also carries the transactions of other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relay {
    /// The peer.
    pub peer: NodeId,
    /// The nodes whose transactions are relayed. Their own streams are stopped.
    pub authors: BTreeSet<NodeId>,
}

/// The relay that should run now.
#[must_use]
pub fn choose_relay(streams: &Streams, current: Option<&Relay>) -> Option<Relay> {
    let has = |node: &NodeId, supply| streams.get(node).is_some_and(|it| it.supply == supply);
    let usable = current
        .filter(|relay| has(&relay.peer, Supply::Available) || has(&relay.peer, Supply::Held));
    let may_end = usable.is_none_or(|relay| may_interrupt(streams, relay));
    let stays = |author: &&NodeId| {
        has(author, Supply::Unavailable) || !may_end && has(author, Supply::Available)
    };
    let relayed = current.iter().flat_map(|relay| &relay.authors);
    let mut authors: BTreeSet<NodeId> = relayed.filter(stays).copied().collect();
    let mut waits: Vec<(NodeId, Wait)> = streams
        .iter()
        .filter(|(provider, stream)| {
            stream.supply == Supply::Available && !authors.contains(provider)
        })
        .filter_map(|(provider, stream)| Some((*provider, stream.wait?)))
        .filter(|(_, wait)| has(&wait.author, Supply::Unavailable))
        .collect();
    waits.sort_by_key(|(_, wait)| std::cmp::Reverse((wait.author, wait.position)));
    authors.extend(waits.iter().map(|(_, wait)| wait.author));
    let peer = match usable {
        Some(relay) => find_successor(streams, relay, &waits).unwrap_or(relay.peer),
        None => waits.first()?.0,
    };
    (!authors.is_empty()).then_some(Relay { peer, authors })
}

/// Would a restart of the relay's stream discard little work?
fn may_interrupt(streams: &Streams, relay: &Relay) -> bool {
    let mut carried = relay
        .authors
        .iter()
        .chain([&relay.peer])
        .filter_map(|node| streams.get(node));
    let is_busy = |peer: &Stream| {
        peer.supply == Supply::Available
            && peer.wait.is_none()
            && (peer.is_applying || peer.still_for < SILENCE_MAX)
    };
    carried.any(|stream| stream.still_for < STILL) || !streams.get(&relay.peer).is_some_and(is_busy)
}

/// A peer that has transactions of a relayed author which the relay doesn't deliver.
fn find_successor(streams: &Streams, relay: &Relay, waits: &[(NodeId, Wait)]) -> Option<NodeId> {
    let peer = streams.get(&relay.peer)?;
    let is_exhausted =
        peer.wait.is_none() && !peer.is_applying && !(STILL..SILENCE_MAX).contains(&peer.still_for);
    let is_cycle = peer.wait.is_some_and(|wait| wait.time >= CYCLE_MIN)
        && relay.authors.contains(&first_cause(streams, relay.peer));
    let starves = |(provider, wait): &&(NodeId, Wait)| {
        *provider != relay.peer
            && relay.authors.contains(&wait.author)
            && wait.time >= STILL
            && streams
                .get(&wait.author)
                .is_some_and(|author| author.still_for >= STILL)
    };
    // The longest wait first, so that all peers get their turn.
    let longest = waits
        .iter()
        .filter(starves)
        .max_by_key(|(_, wait)| wait.time)?;
    (peer.supply == Supply::Available && (is_exhausted || is_cycle)).then_some(longest.0)
}

/// The provider at the end of the chain of waits that begins with this one.
#[must_use]
pub fn first_cause(streams: &Streams, provider: NodeId) -> NodeId {
    let next = |node: &NodeId| Some(streams.get(node)?.wait?.author);
    let chain = std::iter::successors(Some(provider), next);
    chain.take(streams.len() + 1).last().unwrap_or(provider)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128) -> NodeId {
        NodeId(uuid::Uuid::from_u128(number))
    }

    /// Streams 1, 2, ...: the supply, whom it waits for, and the seconds for which it has waited and stood still.
    fn streams(all: &[(Supply, Option<u128>, u64)]) -> Streams {
        let stream = |(supply, awaited, seconds): &(Supply, Option<u128>, u64)| {
            let time = Duration::from_secs(*seconds);
            Stream {
                supply: *supply,
                wait: awaited.map(|author| Wait {
                    author: node(author),
                    position: Lsn(1),
                    time,
                }),
                is_applying: false,
                still_for: time,
            }
        };
        (1..).map(node).zip(all.iter().map(stream)).collect()
    }

    fn relay(peer: u128) -> Relay {
        Relay {
            peer: node(peer),
            authors: [node(1)].into(),
        }
    }

    use Supply::{Available, Held, Unavailable};

    #[test]
    fn only_an_unavailable_author_that_a_stream_waits_for_is_relayed() {
        let chosen = |supply, awaited| {
            choose_relay(
                &streams(&[(supply, None, 3), (Available, awaited, 1)]),
                None,
            )
        };
        assert_eq!(chosen(Unavailable, Some(1)), Some(relay(2)));
        assert_eq!(
            [
                chosen(Unavailable, None),
                chosen(Available, Some(1)),
                chosen(Held, Some(1))
            ],
            [None, None, None]
        );
    }

    #[test]
    fn a_relay_that_may_be_decoding_a_large_transaction_is_not_interrupted() {
        for (silent_s, stays) in [(0, false), (10, true), (60, false)] {
            let returned = streams(&[(Available, None, 70), (Available, None, silent_s)]);
            assert_eq!(
                choose_relay(&returned, Some(&relay(2))),
                stays.then(|| relay(2))
            );
            let further = streams(&[
                (Unavailable, None, 70),
                (Available, None, silent_s),
                (Available, Some(1), 3),
            ]);
            assert_eq!(
                choose_relay(&further, Some(&relay(2))),
                Some(relay(if stays { 2 } else { 3 }))
            );
        }
    }

    #[test]
    fn the_first_cause_is_at_the_end_of_the_waits() {
        let chain = streams(&[
            (Held, None, 9),
            (Available, Some(1), 9),
            (Available, Some(2), 9),
        ]);
        assert_eq!(first_cause(&chain, node(3)), node(1));
    }
}
