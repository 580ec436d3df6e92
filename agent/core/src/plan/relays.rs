//! Starts, moves and ends the relay that [`crate::replication::relay`] chooses, and reports edges that wait or are relayed.

use super::history::distrust_reason;
use super::resync::diverged_end;
use super::{Plan, View, spools};
use crate::cluster::lifecycle::Stage;
use crate::cluster::record::JoinPhase;
use crate::deadline::Backoff;
use crate::finding::{Finding, FindingCode, Health, Subject, WaitingOn};
use crate::ids::{NodeId, pglogical_node_name};
use crate::observed::{Link, Route, SubscriptionFacts};
use crate::plan::action::Action;
use crate::replication::relay::{self, Relay, STILL, Stream, Streams, Supply, Wait};
use crate::schema::order::Diverged;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A connected worker that gets nothing for this long has a hung sender, or one that a peer has long overtaken.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A worker is listed a moment before it has made its request.
const REQUEST_MAX: Duration = Duration::from_millis(500);

/// The shortest relay doubles from here, while the author's own stream delivers nothing in between.
const SPELL_MIN: Backoff = Backoff {
    min: Duration::from_secs(1),
    max: Duration::from_secs(32),
};

/// This node's subscriptions to members and to removed nodes, by provider.
pub(super) struct Inbound<'a> {
    view: View<'a>,
    pub(super) subscriptions: BTreeMap<NodeId, (&'a String, &'a SubscriptionFacts)>,
    pub(super) streams: Streams,
}

impl<'a> Inbound<'a> {
    pub(super) fn of(view: &View<'a>) -> Inbound<'a> {
        let members = view
            .roster
            .records
            .values()
            .map(|record| (record.node, record.epoch));
        let removed = view
            .roster
            .tombstones
            .iter()
            .map(|(node, it)| (*node, it.epoch));
        let nodes: BTreeMap<String, NodeId> = members
            .chain(removed)
            .map(|(node, epoch)| (pglogical_node_name(node, epoch), node))
            .collect();
        let known = |entry: (&'a String, &'a SubscriptionFacts)| {
            Some((*nodes.get(&entry.1.provider)?, entry))
        };
        let subscriptions: BTreeMap<_, _> = view
            .postgres
            .subscriptions
            .iter()
            .filter_map(known)
            .collect();
        let streams = subscriptions.iter().map(|(node, (name, facts))| {
            (*node, describe_stream(view, &nodes, *node, name, facts))
        });
        Inbound {
            view: *view,
            streams: streams.collect(),
            subscriptions,
        }
    }

    /// The peer through which a provider's transactions come.
    pub(super) fn relay_of(&self, provider: NodeId) -> Option<NodeId> {
        let Route::Relayed(through) = &self.subscriptions.get(&provider)?.1.order.route else {
            return None;
        };
        self.subscriptions
            .iter()
            .find(|(_, (name, _))| *name == through)
            .map(|(peer, _)| *peer)
    }

    fn current_relay(&self) -> Option<Relay> {
        let relayed = || {
            self.streams
                .keys()
                .filter_map(|author| Some((*author, self.relay_of(*author)?)))
        };
        Some(Relay {
            peer: relayed().next()?.1,
            authors: relayed().map(|(author, _)| author).collect(),
        })
    }

    /// The provider whose edge is the first cause, if the edge from this one has been waiting.
    pub(super) fn awaited_by(&self, provider: NodeId) -> Option<NodeId> {
        let wait = self.streams.get(&provider)?.wait?;
        (wait.time >= STILL).then(|| relay::first_cause(&self.streams, provider))
    }

    /// The streams, without the waits for what is in a spool: those need no relay.
    fn unspooled_streams(&self) -> Streams {
        let is_spooled = |wait: &mut Wait| {
            let author = self.subscriptions.get(&wait.author);
            author.is_some_and(|(_, facts)| wait.position <= facts.order.receiver.received)
        };
        let mut streams = self.streams.clone();
        for stream in streams.values_mut() {
            stream.is_applying |= stream.wait.take_if(is_spooled).is_some();
        }
        streams
    }

    /// The routes that aren't direct, by subscription.
    fn routes(&self, relay: Option<&Relay>) -> BTreeMap<String, Route> {
        let through = relay.and_then(|relay| Some((relay, self.subscriptions.get(&relay.peer)?.0)));
        let route = |provider: &NodeId, facts| {
            let record = self.view.roster.records.get(provider);
            match through.filter(|(relay, _)| relay.authors.contains(provider)) {
                Some((_, peer)) => Some(Route::Relayed(peer.clone())),
                None if spools::is_closed(&self.view, *provider, facts) => Some(Route::Closed),
                // If the provider is the node that will be resynchronised, its changes are refused, because its resynchronisation needs the
                // other edges to replicate. If this node is the one that will be emptied, it may still have applications. It therefore
                // keeps the causal order until it drops its subscriptions.
                None => (diverged_end(self.view.inputs, record?) == Some(Diverged::Provider))
                    .then_some(Route::Refused),
            }
        };
        let routes = self.subscriptions.iter();
        routes
            .filter_map(|(provider, (name, facts))| {
                Some(((*name).clone(), route(provider, facts)?))
            })
            .collect()
    }

    fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let names: Vec<String> = nodes
            .iter()
            .map(|node| self.view.roster.name_of(*node))
            .collect();
        names.join(", ")
    }
}

fn describe_stream(
    view: &View<'_>,
    nodes: &BTreeMap<String, NodeId>,
    provider: NodeId,
    name: &str,
    facts: &SubscriptionFacts,
) -> Stream {
    let advanced = view.inputs.memory.advanced.get(name);
    // Its worker has waited since before it was chosen as the relay. That is no reason to choose another one.
    let is_new_relay = view.postgres.subscriptions.values().any(|author| {
        let requested = facts.order.requested.as_ref();
        matches!(&author.order.route, Route::Relayed(peer) if peer == name)
            && requested.is_some_and(|authors| !authors.contains(&author.provider))
    });
    let wait = facts.order.awaited.as_ref().and_then(|awaited| {
        Some(Wait {
            author: *nodes.get(&awaited.author)?,
            position: awaited.position,
            time: if is_new_relay {
                Duration::ZERO
            } else {
                awaited.time
            },
        })
    });
    let mut stream = Stream {
        supply: Supply::Available,
        wait,
        is_applying: facts.order.is_in_transaction && wait.is_none(),
        still_for: advanced.map_or(Duration::ZERO, |advance| view.inputs.now.since(advance.at)),
    };
    stream.supply = classify_supply(view, provider, name, facts, &stream);
    stream
}

fn classify_supply(
    view: &View<'_>,
    provider: NodeId,
    name: &str,
    facts: &SubscriptionFacts,
    stream: &Stream,
) -> Supply {
    let inputs = view.inputs;
    let stuck = inputs.observed.stuck.get(&provider);
    let link = inputs.observed.links.get(&provider);
    let record = view.roster.records.get(&provider);
    let serves = record.is_some_and(|record| {
        distrust_reason(inputs, record).is_none()
            && record.slots_for.contains(&inputs.me)
            && !super::late::is_pending(inputs, provider)
    });
    if record.is_some() && stuck.is_some_and(|failure| failure.halts || failure.diverged.is_some())
    {
        return Supply::Held;
    }
    if !serves || facts.order.has_gap || link == Some(&Link::Broken) {
        return Supply::Unavailable;
    }
    let lasts = |since: Option<&crate::time::Mono>, least| {
        since.is_some_and(|since| inputs.now.since(*since) >= least)
    };
    let works = match (&facts.order.route, inputs.memory.relayed.get(name)) {
        (Route::Relayed(_), spell) => {
            let least = SPELL_MIN.after(spell.map_or(0, |spell| spell.before));
            link == Some(&Link::Free) && lasts(spell.and_then(|spell| spell.since.as_ref()), least)
        }
        _ if stuck.is_some() => return Supply::Held,
        _ if spools::spool_report(facts.order.receiver).is_receiving
            && facts.order.receiver.has_backlog =>
        {
            true
        }
        _ if !facts.worker => !lasts(inputs.memory.down_since.get(name), STILL),
        _ => {
            // A new relay makes the receiver reconnect, but doesn't restart the apply worker.
            let age = relay_age(view, name)
                .map_or(facts.order.worker_age, |it| it.min(facts.order.worker_age));
            facts.order.is_in_transaction || stream.still_for.min(age) < IDLE_MAX
        }
    };
    if works {
        Supply::Available
    } else {
        Supply::Unavailable
    }
}

/// How long ago a subscription has last begun to relay an author.
fn relay_age(view: &View<'_>, name: &str) -> Option<Duration> {
    let authors = view.postgres.subscriptions.iter();
    let authors =
        authors.filter(|(_, it)| matches!(&it.order.route, Route::Relayed(peer) if peer == name));
    let began = authors.filter_map(|(author, _)| view.inputs.memory.relayed.get(author)?.since);
    began.map(|it| view.inputs.now.since(it)).min()
}

/// Returns whether the routes stay as they are.
pub(super) fn plan_routes(inbound: &Inbound<'_>, plan: &mut Plan) -> bool {
    let view = &inbound.view;
    let lifecycle = view.inputs.lifecycle;
    let is_linking =
        lifecycle.stage.phase() >= Some(JoinPhase::Linking) && !lifecycle.joined_without.is_empty();
    if !(lifecycle.stage == Stage::Ready || is_linking) || !view.postgres.is_ordered {
        return true;
    }
    let relay = relay::choose_relay(
        &inbound.unspooled_streams(),
        inbound.current_relay().as_ref(),
    );
    let routes = inbound.routes(relay.as_ref());
    let stored = view
        .postgres
        .subscriptions
        .iter()
        .map(|(name, facts)| (name, &facts.order.route));
    if !stored
        .filter(|(_, route)| **route != Route::Direct)
        .eq(&routes)
    {
        let summary = relay.map_or_else(
            || "get all changes from their authors".to_owned(),
            |relay| {
                format!(
                    "get the changes of {} through {}",
                    inbound.names(&relay.authors),
                    view.roster.name_of(relay.peer)
                )
            },
        );
        plan.actions.push(Action::SetRoutes { routes, summary });
        return false;
    }
    for (provider, (name, facts)) in &inbound.subscriptions {
        renew_request(view, plan, *provider, name, facts);
    }
    true
}

/// A worker without a receiver tells its provider what to relay when it connects. The authors' own workers must have ended by then.
fn renew_request(
    view: &View<'_>,
    plan: &mut Plan,
    provider: NodeId,
    name: &str,
    facts: &SubscriptionFacts,
) {
    let all = view.postgres.subscriptions.values();
    let authors: Vec<_> = all
        .filter(|it| matches!(&it.order.route, Route::Relayed(peer) if peer == name))
        .collect();
    let wanted: BTreeSet<String> = authors.iter().map(|it| it.provider.clone()).collect();
    if !facts.enabled
        || !facts.worker
        || facts.order.receiver.runs
        || facts.order.requested.as_ref() == Some(&wanted)
    {
        return;
    }
    let kicked = view.inputs.memory.kicked.get(name);
    let is_ending = kicked
        .is_some_and(|(at, _)| view.inputs.now.since(*at) < STILL.min(facts.order.worker_age));
    if authors.iter().any(|it| it.worker) || facts.order.worker_age < REQUEST_MAX || is_ending {
        plan.waiting
            .push(WaitingOn::new("relay", "apply workers to start or end"));
        return;
    }
    plan.actions.push(Action::KickSubscription {
        provider,
        subscription: name.to_owned(),
        reason: "the set of nodes that it relays has changed",
    });
}

/// One finding for the relay, and one for each edge that others wait for.
pub(super) fn add_findings(inbound: &Inbound<'_>, plan: &mut Plan) {
    let roster = inbound.view.roster;
    let mut finding = |code: FindingCode, peers: &BTreeSet<NodeId>, text| {
        plan.findings.push(Finding {
            severity: Health::Degraded,
            code: code.into(),
            text,
            command: "pgaa-agent topology".to_owned(),
            subject: Subject::peers(peers.iter().map(|it| roster.name_of(*it))),
        });
    };
    if let Some(relay) = inbound.current_relay() {
        let (authors, peer) = (inbound.names(&relay.authors), roster.name_of(relay.peer));
        finding(
            FindingCode::EdgeRelayed,
            &relay.authors,
            format!("changes from {authors} do not arrive directly: {peer} relays them"),
        );
    }
    let mut waiting: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
    for provider in inbound.streams.keys() {
        if let Some(cause) = inbound.awaited_by(*provider) {
            waiting.entry(cause).or_default().insert(*provider);
        }
    }
    for (cause, providers) in waiting {
        let (name, providers) = (roster.name_of(cause), inbound.names(&providers));
        let failure = inbound.view.inputs.observed.stuck.get(&cause);
        let why = failure.map_or_else(String::new, |failure| format!(": {}", failure.reason));
        finding(
            FindingCode::EdgeWaiting,
            &BTreeSet::from([cause]),
            format!(
                "changes from {providers} wait for changes of {name}, whose edge is the first cause{why}"
            ),
        );
    }
}
