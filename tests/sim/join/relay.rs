//! What the server module adds to a stream: the provider relays other nodes' transactions, and the worker commits each
//! under its author's origin, in causal order. Must not know connections or timing.

use super::postgres::{Position, Record, Subscription};
use super::world::World;
use pgaa_core::ids::Lsn;
use pgaa_core::join::Forward;
use pgaa_core::observed::Route;
use std::collections::BTreeMap;

/// The authors that a worker asks its provider to relay, each with the position that its node has.
pub type Request = BTreeMap<usize, u64>;

/// What happens to one commit of the provider's WAL.
#[derive(Debug, Clone, Copy)]
pub enum Delivery {
    /// The provider doesn't send it.
    Skip,
    /// The worker commits it under this origin and position.
    Apply(Position),
    /// The worker waits until its node has applied this position.
    Await(Position),
    /// The worker ends, because the origin has passed the commit or no longer exists.
    Refuse,
}

impl World {
    /// A relay needs the server module on both ends of the stream.
    pub fn can_relay(&self, subscriber: usize, provider: usize) -> bool {
        !self.nodes[subscriber].lacks_module && !self.nodes[provider].lacks_module
    }

    /// The request of a worker that starts now, as in `pgaa.stream_sources()`.
    pub fn request(&self, subscriber: usize, provider: usize) -> Option<Request> {
        if !self.can_relay(subscriber, provider) {
            return None;
        }
        let subscriptions = &self.nodes[subscriber].server.subscriptions;
        let wants_all = subscriptions.get(&provider)?.forward == Forward::All;
        let relayed = subscriptions.iter().filter(|(author, it)| {
            it.relayed_by == Some(provider) || wants_all && **author != provider
        });
        Some(relayed.map(|(author, it)| (*author, it.progress)).collect())
    }

    /// What a running stream does with the next commit.
    pub fn delivery(&self, subscriber: usize, provider: usize, record: &Record) -> Delivery {
        let server = &self.nodes[subscriber].server;
        let subscription = &server.subscriptions[&provider];
        let position = sent_as(subscription, provider, record);
        if subscription.request.is_none() {
            return position.map_or(Delivery::Skip, Delivery::Apply);
        }
        let is_ordered = self.story.is_ordered && subscription.forward == Forward::Nothing;
        // A relayed commit needs its predecessor. One that isn't sent must have arrived through another stream.
        let cause = record
            .origin
            .filter(|_| is_ordered)
            .map(|origin| match position {
                Some(_) => Position {
                    end: record.previous,
                    ..origin
                },
                None => origin,
            });
        let is_missing = |it: &Position| server.progress(it.node).is_some_and(|at| at < it.end);
        match (cause.filter(is_missing), position) {
            (Some(cause), _) => Delivery::Await(cause),
            (None, None) => Delivery::Skip,
            (None, Some(position)) if is_missing(&position) => Delivery::Apply(position),
            (None, Some(_)) => Delivery::Refuse,
        }
    }

    /// Stores the routes that the plan has chosen.
    pub fn set_routes(&mut self, node: usize, routes: &BTreeMap<String, Route>) {
        let names = &self.names[node];
        for (author, subscription) in &mut self.nodes[node].server.subscriptions {
            subscription.relayed_by = match routes.get(&names[*author]) {
                Some(Route::Relayed(peer)) => names.iter().position(|name| name == peer),
                Some(Route::Direct | Route::Refused | Route::Closed) | None => None,
            };
        }
    }

    /// The replication origins of a node, by name.
    pub fn origins(&self, node: usize) -> BTreeMap<String, Lsn> {
        let subscriptions = self.nodes[node].server.subscriptions.iter();
        subscriptions
            .map(|(provider, it)| (self.slots[node][*provider].clone(), Lsn(it.progress)))
            .collect()
    }
}

/// The origin and the position under which a provider sends a commit, if it sends it.
fn sent_as(subscription: &Subscription, provider: usize, record: &Record) -> Option<Position> {
    let own = Position {
        node: provider,
        end: record.end,
    };
    let Some(origin) = record.origin else {
        return Some(own);
    };
    let request = subscription.request.as_ref();
    match request.and_then(|request| request.get(&origin.node)) {
        Some(after) => (origin.end > *after).then_some(origin),
        None => (subscription.forward == Forward::All).then_some(own),
    }
}
