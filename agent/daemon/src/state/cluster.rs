//! The cluster state that the tasks share: lifecycle, roster, and the peers' reachability and tables. Durable parts are
//! stored before a change is visible.
//!
//! Must not talk to anybody.

use super::store::Store;
use parking_lot::MutexGuard;
use pgaa_base::durable::{DiskMutex, DurableError};
use pgaa_core::cluster::lifecycle::{Lifecycle, Stage};
use pgaa_core::cluster::membership::membership_voters;
use pgaa_core::cluster::reachability::{Reach, Reachability};
use pgaa_core::cluster::record::{Catalog, NodeRecord};
use pgaa_core::cluster::roster::{MergeOutcome, MergeRefused, Roster};
use pgaa_core::ids::NodeId;
use pgaa_core::observed::Fact;
use pgaa_core::quorum::is_majority;
use pgaa_core::time::{Mono, Now};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Notify, watch};

/// Learning something failed.
#[derive(Debug, Error)]
pub enum LearnError {
    /// The rosters don't belong together.
    #[error(transparent)]
    Refused(#[from] MergeRefused),
    /// The roster could not be stored.
    #[error("what was learned could not be stored")]
    Store(#[from] DurableError),
    /// This node is in no cluster yet.
    #[error("this node is in no cluster yet")]
    NoCluster,
}

#[derive(Debug, Default)]
struct Inner {
    lifecycle: Lifecycle,
    /// Shared, because its size grows with the square of the members.
    roster: Option<Arc<Roster>>,
    /// When each record arrived here.
    arrived: BTreeMap<NodeId, Mono>,
    reachability: Reachability,
    catalogs: BTreeMap<NodeId, Catalog>,
    /// The last roster that refused to merge, for people.
    parted: Option<String>,
    /// The members that have said that this node was removed.
    removed_by: BTreeSet<NodeId>,
}

/// The shared knowledge.
#[derive(Debug)]
pub struct ClusterState {
    /// This node.
    pub me: NodeId,
    store: Store,
    known: DiskMutex<Inner>,
    /// Wakes the reconciler: something it plans by has changed.
    pub changed: Notify,
    /// Wakes the exchange: our own record has a new version that matters to others.
    pub record_changed: Notify,
    /// The newest version of our own record.
    pub published: watch::Sender<u64>,
    /// This node's stage. It is sent again when the node gets its ordinal.
    pub stage: watch::Sender<Stage>,
}

impl ClusterState {
    /// Loads what earlier runs have stored.
    pub fn load(me: NodeId, store: Store) -> Result<ClusterState, DurableError> {
        let known = Inner {
            lifecycle: store.lifecycle()?,
            roster: store.roster()?.map(Arc::new),
            ..Inner::default()
        };
        Ok(ClusterState {
            me,
            store,
            stage: watch::channel(known.lifecycle.stage).0,
            known: DiskMutex::new(known),
            changed: Notify::new(),
            record_changed: Notify::new(),
            published: watch::channel(0).0,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.known.lock()
    }

    /// This node's persistent state.
    #[must_use]
    pub fn lifecycle(&self) -> Lifecycle {
        self.lock().lifecycle.clone()
    }

    /// Changes and stores this node's persistent state, and returns it.
    pub fn update_lifecycle(
        &self,
        change: impl FnOnce(&mut Lifecycle),
    ) -> Result<Lifecycle, DurableError> {
        let mut known = self.lock();
        let mut lifecycle = known.lifecycle.clone();
        change(&mut lifecycle);
        lifecycle.joined |= lifecycle.stage.took_writes();
        if lifecycle.stage == Stage::Ready && !known.lifecycle.stage.took_writes() {
            lifecycle.copy_from = None;
        }
        if lifecycle != known.lifecycle {
            self.store.set_lifecycle(&lifecycle)?;
            let before = std::mem::replace(&mut known.lifecycle, lifecycle.clone());
            if (before.stage, before.ordinal) != (lifecycle.stage, lifecycle.ordinal) {
                self.stage.send_replace(lifecycle.stage);
            }
        }
        drop(known);
        self.changed.notify_one();
        Ok(lifecycle)
    }

    /// Enters a stage, durably.
    pub fn enter_stage(&self, stage: Stage) -> Result<Lifecycle, DurableError> {
        self.update_lifecycle(|lifecycle| lifecycle.stage = stage)
    }

    /// The roster, once there is one.
    #[must_use]
    pub fn roster(&self) -> Option<Arc<Roster>> {
        self.lock().roster.clone()
    }

    /// Looks something up in the roster.
    pub fn with_roster<T>(&self, read: impl FnOnce(&Roster) -> T) -> Option<T> {
        self.lock().roster.as_deref().map(read)
    }

    /// Every other node that has a record, and where its agent is.
    #[must_use]
    pub fn others(&self) -> Vec<(NodeId, SocketAddr)> {
        let read = |roster: &Roster| {
            let others = roster.all_records().filter(|r| r.node != self.me);
            others.map(|r| (r.node, r.endpoints.grpc)).collect()
        };
        self.with_roster(read).unwrap_or_default()
    }

    /// Takes a first roster: at the founding, or with the certificate.
    pub fn adopt_roster(&self, roster: Roster, now: Now) -> Result<(), LearnError> {
        let mut known = self.lock();
        if let Some(own) = &known.roster
            && own.decree.cluster != roster.decree.cluster
        {
            let (ours, theirs) = (own.decree.cluster, roster.decree.cluster);
            return Err(MergeRefused::OtherCluster { ours, theirs }.into());
        }
        self.store.set_roster(&roster)?;
        let arrived = roster.all_records().map(|record| (record.node, now.mono));
        known.arrived.extend(arrived);
        known.roster = Some(Arc::new(roster));
        drop(known);
        self.changed.notify_one();
        Ok(())
    }

    /// Merges a peer's roster into ours, and performs the side effects that the merge asks for.
    pub fn merge(&self, other: &Roster, now: Now) -> Result<MergeOutcome, LearnError> {
        let mut known = self.lock();
        let Some(roster) = &known.roster else {
            return Err(LearnError::NoCluster);
        };
        let update = match roster.merge_from_peer(self.me, other, &known.catalogs) {
            Ok(Some(update)) => update,
            Ok(None) => return Ok(MergeOutcome::default()),
            Err(refused) => {
                known.parted = Some(refused.to_string());
                return Err(refused.into());
            }
        };
        if update.persist {
            self.store.set_roster(&update.roster)?;
        }
        for node in &update.outcome.updated {
            known.arrived.insert(*node, now.mono);
        }
        known.roster = Some(Arc::new(update.roster));
        drop(known);
        if update.fetch_catalogs {
            self.record_changed.notify_one();
        }
        if update.replan {
            self.changed.notify_one();
        }
        Ok(update.outcome)
    }

    /// Publishes this node's own record. `matters` says whether others should hear of it now.
    pub fn publish(&self, record: NodeRecord, matters: bool, now: Mono) {
        let mut known = self.lock();
        let me = record.node;
        if let Some(roster) = &mut known.roster
            && Arc::make_mut(roster).learn(&record)
        {
            known.arrived.insert(me, now);
        }
        drop(known);
        if matters {
            self.published.send_replace(record.version);
            self.record_changed.notify_one();
        }
    }

    /// Changes the roster, durably: for removing a member.
    pub fn amend_roster<T>(&self, change: impl FnOnce(&mut Roster) -> T) -> Result<T, LearnError> {
        let mut known = self.lock();
        let Some(mut roster) = known.roster.as_deref().cloned() else {
            return Err(LearnError::NoCluster);
        };
        let result = change(&mut roster);
        self.store.set_roster(&roster)?;
        known.roster = Some(Arc::new(roster));
        drop(known);
        self.changed.notify_one();
        self.record_changed.notify_one();
        Ok(result)
    }

    /// Stores the roster in the background, so that addresses survive a restart.
    pub fn store_roster(&self) {
        // The lock keeps this write ahead of those of later rosters.
        let known = self.lock();
        if let Some(roster) = known.roster.clone() {
            let store = self.store.clone();
            pgaa_base::durable::in_background(move || {
                if let Err(error) = store.set_roster(&roster) {
                    log::warn!("the roster could not be stored: {error}");
                }
            });
        }
    }

    /// Notes that another member takes this node for no member any more, or for one of another
    /// cluster.
    pub fn note_parted(&self, why: String) {
        self.lock().parted = Some(why);
        self.changed.notify_one();
    }

    /// Notes that a member says that this node was removed.
    pub fn note_removed(&self, member: NodeId) {
        self.lock().removed_by.insert(member);
    }

    #[must_use]
    pub fn is_removed(&self) -> bool {
        !self.lock().removed_by.is_empty()
    }

    /// Has this node left the mesh for good? A minority's report of its removal isn't enough, because that minority may have removed the
    /// others by force.
    #[must_use]
    pub fn has_departed(&self) -> bool {
        let known = self.lock();
        let is_outvoted = |roster: &Roster| {
            let voters = membership_voters(roster);
            is_majority(voters.intersection(&known.removed_by).count(), voters.len())
        };
        known.lifecycle.stage == Stage::Left
            || known.lifecycle.replaced
            || !known.removed_by.is_empty() && known.roster.as_deref().is_some_and(is_outvoted)
    }

    /// Why another part of the cluster was refused, or refuses this node, if so.
    #[must_use]
    pub fn split_reason(&self) -> Option<String> {
        self.lock().parted.clone()
    }

    /// Takes the reach of every member as gossip sees it. Returns those that have come back.
    pub fn set_gossip(&self, reach: BTreeMap<NodeId, Reach>) -> Vec<NodeId> {
        let mut known = self.lock();
        if known.reachability.gossip == reach {
            return Vec::new();
        }
        let was_up = |node: &NodeId| known.reachability.gossip.get(node) == Some(&Reach::Up);
        let up = reach
            .iter()
            .filter(|(_, reach)| **reach == Reach::Up)
            .map(|(node, _)| *node);
        let returned = up.filter(|node| !was_up(node)).collect();
        known.reachability.gossip = reach;
        drop(known);
        self.changed.notify_one();
        returned
    }

    /// Notes that a peer answered a call, or called.
    pub fn note_answer(&self, node: NodeId, now: Mono) {
        self.lock().reachability.contacts.insert(node, now);
    }

    /// Notes that a peer answered a ping.
    pub fn note_ping(&self, node: NodeId, sent_at: Mono) {
        self.lock().reachability.note_ping(node, sent_at);
    }

    /// The time since a peer last answered or called, or else since this agent's start.
    #[must_use]
    pub fn silent_for(&self, node: NodeId, now: Mono) -> Duration {
        self.lock().reachability.silent_for(node, now)
    }

    /// The peers that have answered only over TCP for this long.
    #[must_use]
    pub fn tcp_only(&self, time: Duration, now: Mono) -> Vec<NodeId> {
        self.lock().reachability.tcp_only(time, now)
    }

    /// The reach of every other member.
    #[must_use]
    pub fn reach(&self, now: Mono) -> BTreeMap<NodeId, Reach> {
        let known = self.lock();
        let Some(roster) = &known.roster else {
            return BTreeMap::new();
        };
        let others = roster
            .everyone()
            .into_iter()
            .filter(|node| *node != self.me);
        let reach = |node| known.reachability.reach(node, now);
        let address = |node| roster.record(node).map(|it| it.endpoints.grpc);
        // Gossip keeps one identity for each address, so it forgets a dead node whose successor has that address.
        let is_displaced = |node| {
            let mut all = roster.all_records();
            all.any(|it| {
                Some(it.endpoints.grpc) == address(node)
                    && (it.node == self.me || reach(it.node) == Reach::Up)
            })
        };
        others
            .map(|node| match reach(node) {
                Reach::Unknown if is_displaced(node) => (node, Reach::Down),
                known @ (Reach::Unknown | Reach::Up | Reach::Down) => (node, known),
            })
            .collect()
    }

    /// Where the other members that are up take calls.
    #[must_use]
    pub fn answering_addresses(&self, now: Mono) -> BTreeSet<SocketAddr> {
        let reach = self.reach(now);
        let up = |node: &NodeId| reach.get(node) == Some(&Reach::Up);
        let others = self.others().into_iter().filter(|(node, _)| up(node));
        others.map(|(_, at)| at).collect()
    }

    /// How long ago each record arrived, milliseconds.
    #[must_use]
    pub fn record_ages(&self, now: Mono) -> BTreeMap<NodeId, u64> {
        let age = |at: &Mono| u64::try_from(now.since(*at).as_millis()).unwrap_or(u64::MAX);
        self.lock()
            .arrived
            .iter()
            .map(|(node, at)| (*node, age(at)))
            .collect()
    }

    /// Are the tables of `node` known as of `digest`?
    #[must_use]
    pub fn has_catalog(&self, node: NodeId, digest: u64) -> bool {
        self.lock()
            .catalogs
            .get(&node)
            .is_some_and(|catalog| catalog.digest == digest)
    }

    /// Takes the tables of another member.
    pub fn set_catalog(&self, node: NodeId, catalog: Catalog) {
        self.lock().catalogs.insert(node, catalog);
        self.changed.notify_one();
    }

    /// The tables of every other member in `nodes`; unknown where they were never fetched, or
    /// have changed since.
    #[must_use]
    pub fn catalogs(
        &self,
        nodes: &BTreeMap<NodeId, u64>,
        own: &Catalog,
    ) -> BTreeMap<NodeId, Fact<Catalog>> {
        let known = self.lock();
        let fact = |node: &NodeId, digest: u64| match known.catalogs.get(node) {
            _ if digest == own.digest => Fact::Known(own.clone()),
            Some(catalog) if catalog.digest == digest => Fact::Known(catalog.clone()),
            Some(_) | None => Fact::Unknown("its tables were not fetched yet".to_owned()),
        };
        nodes
            .iter()
            .map(|(node, digest)| (*node, fact(node, *digest)))
            .collect()
    }
}
