//! Closes a home on this node so that another node can take it: stops serving, refuses the load balancers, and has their sessions ended.

use super::balancers::{Balancer, BalancerLog};
use super::members::HomeInputs;
use super::message::{Acknowledgement, HomeKey};
use super::state::Home;
use crate::time::Mono;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Within this time after the agent's start, every load balancer that still has sessions on this node has sent a probe.
const FIRST_PROBES: Duration = Duration::from_secs(1);

/// The sessions that must end before a fence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionsToEnd {
    /// The home.
    pub home: HomeKey,
    /// When this node began to refuse the home's balancers.
    pub since: Mono,
    /// The addresses of those balancers, which are the client addresses of the sessions.
    pub addresses: BTreeSet<IpAddr>,
}

/// How far this node has got in closing a home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Closing {
    Refusing { since: Mono },
    Ending(SessionsToEnd),
    Closed,
}

impl Home {
    pub fn must_stop(&self, inputs: &HomeInputs<'_>) -> bool {
        // A site's own server keeps its balancers when it learns of a stand-in. It takes the home back instead.
        let is_superseded = self
            .holder(inputs)
            .is_some_and(|it| !self.prefers(&inputs.me, it));
        let yields = self.rival_bid(inputs) > self.bid.map(|it| it.tenure);
        !inputs.standing.can_serve() || self.lacks_majority(inputs) || is_superseded || yields
    }

    /// Refuses the home's balancers and has their sessions ended. That is needed during a bid, and after another node has become the
    /// holder without fencing this node.
    pub fn make_way(&mut self, inputs: &HomeInputs<'_>, log: &mut BalancerLog) {
        let (now, rival) = (inputs.now.mono, self.rival_bid(inputs));
        if self.closed_for.is_some() && self.stored.latest >= self.closed_for {
            self.stored.is_unfenced &= self.is_holder(inputs);
            self.closed_for = None;
        }
        let is_replaced =
            self.stored.is_unfenced && self.holder(inputs).is_some_and(|it| self.is_served_by(it));
        let own = self.bid.map(|it| it.tenure);
        self.acknowledgement = None;
        if self.serving.is_some() || rival.is_none() && own.is_none() && !is_replaced {
            self.closing = None;
            return;
        }
        let may_have_sessions = log.may_have_sessions(&self.key);
        self.stored.is_unfenced |= may_have_sessions && own.is_none();
        let closing = match self.closing.take() {
            Some(Closing::Closed) if may_have_sessions => Closing::Refusing { since: now },
            Some(closing) => closing,
            None if self.stored.is_unfenced || may_have_sessions => {
                Closing::Refusing { since: now }
            }
            None => Closing::Closed,
        };
        let mut balancers = log.of(&self.key);
        let is_refused = balancers.all(|(_, it)| it.is_turned_away(now))
            && now.since(self.started_at) >= FIRST_PROBES;
        let closing = match closing {
            // If this node is the bidder, its sessions may stay.
            Closing::Refusing { since } if is_refused && own.is_none() => {
                self.end_sessions(since, now, log)
            }
            Closing::Refusing { .. } | Closing::Ending(_) | Closing::Closed => closing,
        };
        let is_closed = closing == Closing::Closed;
        let bid = own.or(rival).filter(|_| is_refused || is_closed);
        self.acknowledgement = bid.map(|bid| Acknowledgement { bid, is_closed });
        self.closed_for = rival
            .filter(|_| is_closed && own.is_none())
            .or(self.closed_for);
        self.closing = Some(closing);
    }

    fn end_sessions(&self, since: Mono, now: Mono, log: &BalancerLog) -> Closing {
        let has_sessions = |it: &Balancer| it.may_have_sessions || it.asking_for(now).is_some();
        let balancers = log.of(&self.key).filter(|(_, it)| has_sessions(it));
        let addresses: BTreeSet<IpAddr> = balancers.map(|(address, _)| address).collect();
        if addresses.is_empty() {
            return Closing::Closed;
        }
        Closing::Ending(SessionsToEnd {
            home: self.key.clone(),
            since,
            addresses,
        })
    }
}
