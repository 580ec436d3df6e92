//! The loop's memory between observations, from which the plan derives durations.
//!
//! Nothing here is stored: after a restart of the agent it is learned again.

use crate::cluster::heartbeat_series;
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::EdgeState;
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::ids::{DataEpoch, Lsn, NodeId, pglogical_node_name};
use crate::observed::{Observed, PostgresFacts, Route};
use crate::plan::action::Action;
use crate::time::Mono;
use crate::wal_guard::Growth;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// A longer absence counts as a partition, even if that server was crawling.
const CRAWLING_ABSENCE_MAX: Duration = Duration::from_secs(15);

/// Moments the loop has noticed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Memory {
    /// The first observation of the server, and the subscriptions that had a worker then and have had one ever since:
    /// their connections are older than this agent.
    pub inherited: Option<(Mono, BTreeSet<String>)>,
    /// Since when each enabled subscription has had no worker.
    pub down_since: BTreeMap<String, Mono>,
    /// When each subscription was last kicked, and how often since it last replicated.
    pub kicked: BTreeMap<String, (Mono, u32)>,
    /// When each subscription's position last rose, or it was enabled or disabled.
    pub advanced: BTreeMap<String, Advance>,
    /// The subscriptions with a gap: their positions, and since when no relay has advanced those.
    pub gaps: BTreeMap<String, (Lsn, Mono)>,
    /// The subscriptions whose providers were relayed since their own streams last delivered anything.
    pub relayed: BTreeMap<String, RelaySpell>,
    /// The newest heartbeat of each node, and when it arrived.
    pub heartbeats: BTreeMap<NodeId, (DataEpoch, u64, Mono)>,
    /// The series of this agent's own heartbeats (see [`crate::cluster::heartbeat_series`]); `None` until it has observed and published its
    /// slots.
    pub series: Option<u64>,
    /// Since when each peer has been unreachable.
    pub unreachable_since: BTreeMap<NodeId, Mono>,
    /// Since when each peer's agent has said that its server doesn't answer.
    pub serverless_since: BTreeMap<NodeId, Mono>,
    /// When each peer last came back, and for how long it had been away. A change of its address,
    /// or of our own, counts as well: no connection survives it, and gossip needn't notice.
    pub returned: BTreeMap<NodeId, (Mono, Duration)>,
    /// Where each node's server was last known.
    pub addresses: BTreeMap<NodeId, IpAddr>,
    /// Returns for which the senders on this node have been ended.
    pub senders_ended: BTreeMap<NodeId, Mono>,
    /// Since when each slot has had the sender it has.
    pub senders: BTreeMap<String, (i32, Mono)>,
    /// Subscribers that say that no worker reads what this node sends them.
    pub unread: BTreeMap<NodeId, UnreadEdge>,
    /// The members that answer, and whose edges from this node don't replicate: their positions, and since when they have had them.
    pub unreached: BTreeMap<NodeId, (Lsn, Mono)>,
    /// The recently retained WAL of each slot.
    pub growth: BTreeMap<String, Growth>,
    /// The confirmed position of each slot, and since when it has been there.
    pub confirmed: BTreeMap<String, (Lsn, Mono)>,
    /// The time when the guard last dropped a slot or ended a transaction.
    pub gave_up: Option<Mono>,
    /// When a checkpoint was last asked for, so that what a slot held back goes.
    pub checkpointed: Option<Mono>,
    /// When the settings were last written because the disk had changed. It is cleared when the new settings have taken effect.
    pub settings_written: Option<Mono>,
    /// `max_slot_wal_keep_size` at the last observation.
    pub backstop_bytes: Option<u64>,
    /// The stage of this node at the last observation.
    pub stage: Option<Stage>,
    /// Since when this node has been in its stage with a roster: bounds the founding.
    pub stage_since: Option<Mono>,
}

/// The last change of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Advance {
    /// When it was observed.
    pub at: Mono,
    position: Lsn,
    enabled: bool,
}

/// How long and how often a provider was relayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RelaySpell {
    /// Since when it is now.
    pub since: Option<Mono>,
    /// How often it was before.
    pub before: u32,
}

/// The state of an outbound edge whose subscriber has no worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreadEdge {
    /// Since when its record has said so, without saying in between that the edge replicates.
    pub since: Mono,
    /// When the sender was last ended for it, on which version of the record, and how often.
    pub ended: Option<(Mono, u64, u32)>,
}

impl Memory {
    /// Notes the changes since the last observation.
    pub fn note_observation(&mut self, observed: &Observed, now: Mono) {
        self.note_peers(observed, now);
        let Some(postgres) = observed.postgres.known() else {
            return;
        };
        self.note_workers(postgres, now);
        self.note_progress(postgres, now);
        self.note_gaps(postgres, now);
        self.down_since.retain(|name, _| {
            postgres
                .subscriptions
                .get(name)
                .is_some_and(|s| s.enabled && !s.worker)
        });
        for (name, subscription) in &postgres.subscriptions {
            if subscription.enabled && !subscription.worker {
                self.down_since.entry(name.clone()).or_insert(now);
            }
        }
        self.note_slots(postgres, now);
        if std::mem::replace(&mut self.backstop_bytes, postgres.backstop_bytes)
            != postgres.backstop_bytes
        {
            self.settings_written = None;
        }
        self.kicked
            .retain(|name, _| postgres.subscriptions.contains_key(name));
        for (node, heartbeat) in &postgres.heartbeats {
            let newest = (heartbeat.epoch, heartbeat.number);
            match self.heartbeats.get(node) {
                Some((epoch, number, _)) if (*epoch, *number) == newest => {}
                Some(_) | None => {
                    self.heartbeats.insert(*node, (newest.0, newest.1, now));
                    self.note_arrival(postgres, (*node, heartbeat.epoch));
                }
            }
        }
    }

    /// Notes that this node's record was published from this observation, with this heartbeat.
    pub fn note_published(&mut self, heartbeat: u64, observed: &Observed) {
        let observation = observed.postgres.known();
        if observation.is_some_and(|facts| facts.epoch.is_some()) {
            self.series = Some(heartbeat_series::series_of(heartbeat));
        }
    }

    /// Resets a subscription's backoff, because a message has arrived through it.
    fn note_arrival(&mut self, postgres: &PostgresFacts, provider: (NodeId, DataEpoch)) {
        let provider = pglogical_node_name(provider.0, provider.1);
        for (name, subscription) in &postgres.subscriptions {
            if subscription.worker && subscription.provider == provider {
                self.kicked.remove(name);
            }
        }
    }

    fn note_workers(&mut self, postgres: &PostgresFacts, now: Mono) {
        let works = |name: &String| postgres.subscriptions.get(name).is_some_and(|s| s.worker);
        let (_, inherited) = self.inherited.get_or_insert_with(|| {
            let all = postgres.subscriptions.keys();
            (now, all.filter(|name| works(name)).cloned().collect())
        });
        inherited.retain(works);
    }

    fn note_progress(&mut self, postgres: &PostgresFacts, now: Mono) {
        self.advanced
            .retain(|name, _| postgres.subscriptions.contains_key(name));
        self.relayed
            .retain(|name, _| postgres.subscriptions.contains_key(name));
        for (name, facts) in &postgres.subscriptions {
            let (position, enabled) = (facts.position, facts.enabled);
            let advance = Advance {
                at: now,
                position,
                enabled,
            };
            let known = self.advanced.entry(name.clone()).or_insert(advance);
            let delivers = known.enabled && facts.worker && position > known.position;
            if (known.position, known.enabled) != (position, enabled) {
                *known = advance;
            }
            if matches!(facts.order.route, Route::Relayed(_)) {
                self.relayed
                    .entry(name.clone())
                    .or_default()
                    .since
                    .get_or_insert(now);
            } else if delivers {
                self.relayed.remove(name);
            } else if let Some(spell) = self.relayed.get_mut(name) {
                spell.before += u32::from(spell.since.take().is_some());
            }
        }
    }

    fn note_gaps(&mut self, postgres: &PostgresFacts, now: Mono) {
        let open = postgres
            .subscriptions
            .iter()
            .filter(|(_, it)| it.order.has_gap);
        note_positions(
            &mut self.gaps,
            open.map(|(name, it)| (name.clone(), it.position)),
            now,
        );
    }

    fn note_slots(&mut self, postgres: &PostgresFacts, now: Mono) {
        let confirmed = postgres
            .slots
            .iter()
            .map(|(name, slot)| (name.clone(), slot.confirmed));
        note_positions(&mut self.confirmed, confirmed, now);
        self.growth
            .retain(|name, _| postgres.slots.contains_key(name));
        for (name, slot) in &postgres.slots {
            let growth = self.growth.entry(name.clone()).or_default();
            growth.note_retained(slot.retained_bytes, now);
        }
        let sender = |name: &str| postgres.slots.get(name).and_then(|slot| slot.sender);
        self.senders
            .retain(|name, (pid, _)| sender(name) == Some(*pid));
        for (name, slot) in &postgres.slots {
            if let Some(pid) = slot.sender {
                self.senders.entry(name.clone()).or_insert((pid, now));
            }
        }
    }

    /// Notes what the members' records say that matters beyond the moment.
    pub fn note_roster(&mut self, me: NodeId, roster: &Roster, now: Mono) {
        self.note_addresses(me, roster, now);
        self.note_servers(roster, now);
        self.note_unreached(me, roster, now);
        let state = |node: &NodeId| {
            let record = roster.records.get(node)?;
            record.edges.get(&me).map(|edge| edge.state)
        };
        // A worker that starts and fails at once shows up as connecting for a moment.
        self.unread
            .retain(|node, _| matches!(state(node), Some(EdgeState::Down | EdgeState::Connecting)));
        for node in roster.records.keys() {
            if state(node) == Some(EdgeState::Down) {
                let unread = UnreadEdge {
                    since: now,
                    ended: None,
                };
                self.unread.entry(*node).or_insert(unread);
            }
        }
    }

    fn note_unreached(&mut self, me: NodeId, roster: &Roster, now: Mono) {
        let is_away = |node: &NodeId| {
            self.unreachable_since.contains_key(node) || self.serverless_since.contains_key(node)
        };
        let stalled = roster.records.values().filter_map(|record| {
            let edge = record
                .edges
                .get(&me)
                .filter(|edge| edge.state != EdgeState::Replicating)?;
            (!is_away(&me) && !is_away(&record.node))
                .then_some((record.node, edge.position.max(edge.spool.received)))
        });
        note_positions(&mut self.unreached, stalled, now);
    }

    /// Resets the backoff for a server that has returned: no connection has survived, and its subscription must
    /// reconnect at once.
    fn note_servers(&mut self, roster: &Roster, now: Mono) {
        for (node, record) in &roster.records {
            if record.state == NodeState::Booting {
                self.serverless_since.entry(*node).or_insert(now);
            } else if let Some(since) = self.serverless_since.remove(node) {
                self.returned.insert(*node, (now, now.since(since)));
            }
        }
    }

    /// Records that the sender for a subscriber was ended, and which version of its record was
    /// known then.
    pub fn note_sender_ended(&mut self, subscriber: NodeId, roster: Option<&Roster>, now: Mono) {
        self.senders_ended.insert(subscriber, now);
        let record = roster.and_then(|roster| roster.records.get(&subscriber));
        let version = record.map_or(0, |record| record.version);
        if let Some(unread) = self.unread.get_mut(&subscriber) {
            let times = unread.ended.map_or(0, |(_, _, times)| times);
            unread.ended = Some((now, version, times.saturating_add(1)));
        }
    }

    /// Notes who is known at another address than before.
    pub fn note_addresses(&mut self, me: NodeId, roster: &Roster, now: Mono) {
        let mut moved = BTreeSet::new();
        for (node, record) in &roster.records {
            let address = record.endpoints.postgres.ip();
            let before = self.addresses.insert(*node, address);
            if before.is_some_and(|before| before != address) {
                moved.insert(*node);
            }
        }
        let cut_off = |node: &NodeId| *node != me && (moved.contains(&me) || moved.contains(node));
        for node in roster.records.keys().filter(|node| cut_off(node)) {
            self.returned.insert(*node, (now, Duration::MAX));
        }
    }

    fn note_peers(&mut self, observed: &Observed, now: Mono) {
        for (node, reach) in &observed.peers {
            match reach {
                Reach::Down => {
                    self.unreachable_since.entry(*node).or_insert(now);
                }
                Reach::Up => {
                    // Reconnecting to a server that crawls would interrupt a working stream for many seconds.
                    if let Some(since) = self.unreachable_since.remove(node)
                        && (now.since(since) > CRAWLING_ABSENCE_MAX
                            || !observed.probed.crawling.contains(node))
                    {
                        self.returned.insert(*node, (now, now.since(since)));
                    }
                }
                Reach::Unknown => {}
            }
        }
    }

    /// Records that the guard's part of a plan was carried out.
    pub fn note_guarded(&mut self, action: &Action, now: Mono) {
        if matches!(
            action,
            Action::GiveUpSlot { .. }
                | Action::DiscardConsumerWal { .. }
                | Action::EndTransaction { .. }
        ) {
            self.gave_up = Some(now);
        } else if *action == Action::Checkpoint {
            self.checkpointed = Some(now);
        } else if *action == Action::WriteSettings {
            self.settings_written = Some(now);
        }
    }

    /// Records that a subscription was kicked.
    pub fn note_kick(&mut self, subscription: &str, now: Mono) {
        let entry = self
            .kicked
            .entry(subscription.to_owned())
            .or_insert((now, 0));
        *entry = (now, entry.1.saturating_add(1));
    }

    /// Has a heartbeat of `node` arrived within `window`, under `epoch`?
    #[must_use]
    pub fn heartbeat_fresh(
        &self,
        node: NodeId,
        epoch: DataEpoch,
        now: Mono,
        window: Duration,
    ) -> bool {
        self.heartbeats
            .get(&node)
            .is_some_and(|(seen, _, at)| *seen == epoch && now.since(*at) <= window)
    }
}

/// Keeps only these entries, each with the time since when it has had its position.
fn note_positions<K: Ord>(
    known: &mut BTreeMap<K, (Lsn, Mono)>,
    positions: impl Iterator<Item = (K, Lsn)>,
    now: Mono,
) {
    let stamped = positions.map(|(key, position)| {
        let unchanged = known.get(&key).filter(|(before, _)| *before == position);
        (key, unchanged.copied().unwrap_or((position, now)))
    });
    *known = stamped.collect();
}
