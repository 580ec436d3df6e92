//! Combines gossip, which uses UDP, with the agents' calls, which use TCP. A peer that answers either is up.

use crate::ids::NodeId;
use crate::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Peers are pinged at least once a second. Gossip takes about as long as this to declare a peer down.
const PING_AGE_MAX: Duration = Duration::from_secs(3);

/// How long a call in either direction counts while gossip has no opinion.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(5);

/// The evidence that each peer is alive.
#[derive(Debug, Default)]
pub struct Reachability {
    /// Gossip's opinion.
    pub gossip: BTreeMap<NodeId, Reach>,
    /// When each peer last answered a call, or called.
    pub contacts: BTreeMap<NodeId, Mono>,
    /// When the last answered ping was sent.
    pings: BTreeMap<NodeId, Mono>,
    tcp_only_since: BTreeMap<NodeId, Mono>,
}

impl Reachability {
    /// Records an answered ping.
    pub fn note_ping(&mut self, peer: NodeId, sent_at: Mono) {
        if self.is_up_by_gossip(peer) || !self.answers_pings(peer, sent_at) {
            self.tcp_only_since.insert(peer, sent_at);
        }
        let last = self.pings.entry(peer).or_insert(sent_at);
        *last = sent_at.max(*last);
    }

    fn is_up_by_gossip(&self, peer: NodeId) -> bool {
        self.gossip.get(&peer) == Some(&Reach::Up)
    }

    fn answers_pings(&self, peer: NodeId, now: Mono) -> bool {
        self.pings
            .get(&peer)
            .is_some_and(|at| now.since(*at) < PING_AGE_MAX)
    }

    /// Whether a peer is up.
    #[must_use]
    pub fn reach(&self, peer: NodeId, now: Mono) -> Reach {
        let had_contact = self
            .contacts
            .get(&peer)
            .is_some_and(|at| now.since(*at) < CONTACT_AGE_MAX);
        match self.gossip.get(&peer) {
            _ if self.answers_pings(peer, now) => Reach::Up,
            Some(known @ (Reach::Up | Reach::Down)) => *known,
            Some(Reach::Unknown) | None if had_contact => Reach::Up,
            Some(Reach::Unknown) | None => Reach::Unknown,
        }
    }

    /// The time since a peer last answered or called, or else since this agent's start.
    #[must_use]
    pub fn silent_for(&self, peer: NodeId, now: Mono) -> Duration {
        let last = self.contacts.get(&peer).max(self.pings.get(&peer));
        now.since(last.copied().unwrap_or_default())
    }

    /// The peers that have answered pings for `time`, while gossip has not seen them.
    #[must_use]
    pub fn tcp_only(&self, time: Duration, now: Mono) -> Vec<NodeId> {
        let lasting = self
            .tcp_only_since
            .iter()
            .filter(|(_, since)| now.since(**since) >= time);
        lasting
            .map(|(peer, _)| *peer)
            .filter(|peer| self.answers_pings(*peer, now) && !self.is_up_by_gossip(*peer))
            .collect()
    }
}

/// Whether a peer answers. Down means unreachable from here, never that it is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reach {
    /// Never heard of since this agent started.
    Unknown,
    /// It answers.
    Up,
    /// It has stopped to answer.
    Down,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_up_while_it_answers_pings() {
        let (peer, time) = (NodeId(uuid::Uuid::nil()), Duration::from_secs(5));
        let mut known = Reachability::default();
        known.gossip.insert(peer, Reach::Down);
        (0..=5).for_each(|second| known.note_ping(peer, Mono(second * 1_000)));
        let at = |known: &Reachability, ms| {
            (known.reach(peer, Mono(ms)), known.tcp_only(time, Mono(ms)))
        };
        assert_eq!(at(&known, 5_000), (Reach::Up, vec![peer]));
        assert_eq!(at(&known, 8_000), (Reach::Down, vec![]));
        known.note_ping(peer, Mono(20_000));
        assert_eq!(
            at(&known, 20_000),
            (Reach::Up, vec![]),
            "gossip gets time to see its return"
        );
    }
}
