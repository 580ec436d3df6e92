//! The cluster's membership: records, tombstones, and the lineage that ties them together.
//!
//! Rosters are joined, never replaced: for each node the record with the highest version stays,
//! a tombstone covers its UUID for ever, and two rosters merge only when one's lineage continues
//! the other's. [Two halves of a partition that forgot one another would otherwise both obey.]

mod merge;

pub use merge::RosterUpdate;

use crate::backup::meshes::{MeshLabel, OwnMesh};
use crate::cluster::history::History;
use crate::cluster::membership::{KeyChange, MemberChange};
use crate::cluster::mesh_config::MeshConfig;
use crate::cluster::record::{EdgeState, NodeRecord};
use crate::cluster::state::NodeState;
use crate::ids::{ClusterId, DataEpoch, KeyPrint, LineageId, Name, NodeId, Ordinal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// One founding member, as the decree names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingMember {
    /// The node's ID.
    pub node: NodeId,
    /// The name at the founding.
    pub name: Name,
    /// The node's ordinal.
    pub ordinal: Ordinal,
    /// The epoch of its database at the founding.
    pub epoch: DataEpoch,
}

/// The founding, minted once and durably by the founder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decree {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The cluster's name.
    pub cluster_name: Name,
    /// The node that founded the cluster.
    pub founder: NodeId,
    /// Did the founder hold rows of the user's? Then its gate opens at once, and the other
    /// founding members copy from it.
    pub founder_holds_data: bool,
    /// The founding members, ordinals 1, 2, 3, ... in this order; the founder among them.
    pub members: Vec<FoundingMember>,
    /// The meshes whose backups it was restored from, the nearest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<ClusterId>,
}

impl Decree {
    /// The founding member `node`, if it is one.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&FoundingMember> {
        self.members.iter().find(|m| m.node == node)
    }
}

/// A node that is gone for good.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The name it had.
    pub name: Name,
    /// The data epoch, from which the names of its slots and subscriptions derive.
    pub epoch: DataEpoch,
    /// The ordinal, never to be given again.
    pub ordinal: Option<Ordinal>,
    /// Did it leave by itself (else it was forgotten)?
    pub left: bool,
    /// Did it leave by force, before all rows were compared that it alone knew to be open, or before
    /// all members had what it wrote?
    #[serde(default)]
    pub unsettled: bool,
    /// The removed node's own key, by which it can still learn of its removal after a rotation. `None` for a compromised node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPrint>,
}

/// The cluster as one node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The founding.
    pub decree: Decree,
    /// The chain of memberships, oldest first: one link for each change.
    pub lineage: Vec<LineageId>,
    /// The newest record of each living member that has a database.
    pub records: BTreeMap<NodeId, NodeRecord>,
    /// The records of the witnesses, which only vote.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub witnesses: BTreeMap<NodeId, NodeRecord>,
    /// The removed nodes.
    pub tombstones: BTreeMap<NodeId, Tombstone>,
    /// The keys of the cluster, where they were changed since the founding.
    #[serde(default)]
    pub keys: Option<KeyChange>,
    /// The settings of all nodes.
    #[serde(default, skip_serializing_if = "MeshConfig::is_initial")]
    pub config: MeshConfig,
    /// The earlier states of the members. Each node keeps its own history.
    #[serde(default)]
    pub history: History,
}

/// Why two rosters don't merge.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum MergeRefused {
    /// Another cluster altogether.
    #[error(
        "cluster {theirs} is not ours ({ours}): two clusters never merge; empty one side's nodes \
         and let them join the other"
    )]
    OtherCluster {
        /// Our cluster.
        ours: ClusterId,
        /// Theirs.
        theirs: ClusterId,
    },
    /// The memberships parted.
    #[error(
        "the membership is split: each side has removed a node since {since:?}; decide which side is the \
         cluster, and let the nodes of the other side join it as new ones"
    )]
    LineageParted {
        /// The last link both sides share.
        since: Option<LineageId>,
    },
}

/// The changes that a merge made.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MergeOutcome {
    /// Nodes whose record is new or newer now.
    pub updated: BTreeSet<NodeId>,
    /// Nodes that are covered by a tombstone since this merge.
    pub removed: BTreeSet<NodeId>,
}

impl MergeOutcome {
    /// Did the merge change nothing?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.updated.is_empty() && self.removed.is_empty()
    }
}

impl Roster {
    /// The roster right after the founding: no record is known yet.
    #[must_use]
    pub fn founded(decree: Decree) -> Roster {
        Roster {
            decree,
            lineage: Vec::new(),
            records: BTreeMap::new(),
            witnesses: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            keys: None,
            config: MeshConfig::default(),
            history: History::default(),
        }
    }

    /// Takes over one record if it is newer than what is known and its node was not removed. A node's key
    /// never changes: a record with another one is a stranger's. Returns whether it was taken.
    pub fn learn(&mut self, record: &NodeRecord) -> bool {
        if self.tombstones.contains_key(&record.node) {
            return false;
        }
        let mut record = record.clone();
        if let Some(known) = self.record(record.node) {
            // A record that the first release has stored lacks the key.
            record.key = record.key.or(known.key);
            let other_key = known.key.is_some() && known.key != record.key;
            let other_role = known.epoch.is_witness() != record.epoch.is_witness();
            if known.version >= record.version || other_key || other_role {
                return false;
            }
        }
        self.history.note_record(&record);
        self.insert(record);
        true
    }

    /// Stores a record, whatever was known of its node.
    pub fn insert(&mut self, record: NodeRecord) {
        if record.epoch.is_witness() {
            self.witnesses.insert(record.node, record)
        } else {
            self.records.insert(record.node, record)
        };
    }

    /// The record of a member or a witness.
    #[must_use]
    pub fn record(&self, node: NodeId) -> Option<&NodeRecord> {
        self.records
            .get(&node)
            .or_else(|| self.witnesses.get(&node))
    }

    /// The records of members and witnesses.
    pub fn all_records(&self) -> impl Iterator<Item = &NodeRecord> + Clone {
        self.records.values().chain(self.witnesses.values())
    }

    /// Takes the record of a member or a witness out.
    pub fn remove_record(&mut self, node: NodeId) -> Option<NodeRecord> {
        self.records
            .remove(&node)
            .or_else(|| self.witnesses.remove(&node))
    }

    /// A copy that has only these records.
    #[must_use]
    pub fn with_records(&self, keep: impl Fn(&NodeRecord) -> bool) -> Roster {
        let copy = |records: &BTreeMap<NodeId, NodeRecord>| {
            let kept = records.iter().filter(|(_, record)| keep(record));
            kept.map(|(node, record)| (*node, record.clone())).collect()
        };
        Roster {
            decree: self.decree.clone(),
            lineage: self.lineage.clone(),
            records: copy(&self.records),
            witnesses: copy(&self.witnesses),
            tombstones: self.tombstones.clone(),
            keys: self.keys.clone(),
            config: self.config.clone(),
            history: self.history.clone(),
        }
    }

    /// Joins `other` into this roster. Nothing changes when it is refused.
    pub fn merge(&mut self, other: &Roster) -> Result<MergeOutcome, MergeRefused> {
        if self.decree.cluster != other.decree.cluster {
            return Err(MergeRefused::OtherCluster {
                ours: self.decree.cluster,
                theirs: other.decree.cluster,
            });
        }
        self.check_lineage(&other.lineage)?;
        let mut merged = MergeOutcome::default();
        if other.lineage.len() > self.lineage.len() {
            self.lineage.clone_from(&other.lineage);
            for (node, tombstone) in &other.tombstones {
                if self.tombstones.insert(*node, tombstone.clone()).is_none() {
                    self.remove_record(*node);
                    merged.removed.insert(*node);
                }
            }
            if self.decided_authority() != other.decided_authority() {
                self.take_keys(other.keys.clone());
            }
        }
        // A node that has missed a key rotation may have learned of members from a stranger.
        let outdated = self.decided_authority() != other.decided_authority();
        // A roster that a release before 0.3.0 has stored can have a link without its settings.
        if other.lineage.len() == self.lineage.len() && other.config.version > self.config.version {
            self.config.clone_from(&other.config);
        }
        for record in other.all_records() {
            if outdated && !self.is_known(record) {
                continue;
            }
            if self.learn(record) {
                merged.updated.insert(record.node);
            }
        }
        Ok(merged)
    }

    /// Refuses a lineage that neither continues ours nor is continued by it.
    pub fn check_lineage(&self, other: &[LineageId]) -> Result<(), MergeRefused> {
        let shared = self
            .lineage
            .iter()
            .zip(other)
            .take_while(|(a, b)| a == b)
            .count();
        if shared == self.lineage.len().min(other.len()) {
            return Ok(());
        }
        let since = shared
            .checked_sub(1)
            .and_then(|i| self.lineage.get(i))
            .copied();
        Err(MergeRefused::LineageParted { since })
    }

    /// Carries out a change of the membership that was decided. Returns false when it was known.
    pub fn apply(&mut self, change: &MemberChange) -> bool {
        if self.lineage.contains(&change.link) {
            return false;
        }
        if let Some((node, tombstone)) = &change.removed {
            self.tombstones
                .entry(*node)
                .or_insert_with(|| tombstone.clone());
            self.remove_record(*node);
        }
        if change.keys.is_some() {
            self.take_keys(change.keys.clone());
        }
        if let Some(config) = &change.config {
            self.config.clone_from(config);
        }
        self.lineage.push(change.link);
        true
    }

    fn decided_authority(&self) -> Option<KeyPrint> {
        self.keys.as_ref().map(|keys| keys.ca)
    }

    /// May a removed node know the current keys?
    #[must_use]
    pub fn has_removed_since_rotation(&self) -> bool {
        let before = self.keys.as_ref().map_or(0, |keys| keys.removed_before);
        usize::try_from(before).is_ok_and(|it| it < self.tombstones.len())
    }

    /// Adopts new keys, and forgets the nodes that they don't list.
    fn take_keys(&mut self, keys: Option<KeyChange>) {
        self.keys = keys;
        let kept = self
            .all_records()
            .filter(|record| self.is_kept_by_rekey(record));
        let kept: BTreeSet<NodeId> = kept.map(|record| record.node).collect();
        *self = self.with_records(|record| kept.contains(&record.node));
    }

    /// Does the last change of the keys name this node with this key?
    fn is_kept_by_rekey(&self, record: &NodeRecord) -> bool {
        let named = |keys: &KeyChange| keys.members.get(&record.node) == record.key.as_ref();
        self.keys.as_ref().is_none_or(named)
    }

    fn is_known(&self, record: &NodeRecord) -> bool {
        self.record(record.node).is_some() || self.is_kept_by_rekey(record)
    }

    /// The ready member with the lowest UUID: it does what one does for all.
    #[must_use]
    pub fn first_ready(&self) -> Option<NodeId> {
        let mut records = self.records.values();
        let first = records.find(|record| record.state == NodeState::Ready);
        first.map(|record| record.node)
    }

    /// The first ordinal that was never given to anyone.
    #[must_use]
    pub fn next_ordinal(&self) -> Ordinal {
        let founded = self.decree.members.iter().map(|m| m.ordinal);
        let living = self.records.values().filter_map(|r| r.ordinal);
        let removed = self.tombstones.values().filter_map(|t| t.ordinal);
        let highest = founded
            .chain(living)
            .chain(removed)
            .map(|o| o.0)
            .max()
            .unwrap_or(0);
        // Ordinals that are equal modulo this give the same values of a sequence.
        const RANGES: u16 = 128;
        let used: Vec<u16> = self
            .records
            .values()
            .filter_map(|r| Some(r.ordinal?.0 % RANGES))
            .collect();
        let first = highest.saturating_add(1);
        let mut candidates = first..first.saturating_add(RANGES);
        Ordinal(
            candidates
                .find(|next| !used.contains(&(next % RANGES)))
                .unwrap_or(first),
        )
    }

    /// Is an ordinal that of another node than `me`, living or removed?
    #[must_use]
    pub fn is_taken(&self, ordinal: Ordinal, me: NodeId) -> bool {
        let founded = self.decree.members.iter();
        let founded = founded.map(|member| (member.node, Some(member.ordinal)));
        let living = self
            .records
            .iter()
            .map(|(node, record)| (*node, record.ordinal));
        let removed = self
            .tombstones
            .iter()
            .map(|(node, tomb)| (*node, tomb.ordinal));
        let mut all = founded.chain(living).chain(removed);
        all.any(|(node, theirs)| node != me && theirs == Some(ordinal))
    }

    /// Every node that belongs to the cluster as far as is known here: those with a record, and
    /// founding members that have not written one yet.
    #[must_use]
    pub fn everyone(&self) -> BTreeSet<NodeId> {
        let decreed = self.decree.members.iter().map(|m| m.node);
        decreed
            .chain(self.all_records().map(|record| record.node))
            .filter(|node| !self.tombstones.contains_key(node))
            .collect()
    }

    /// The nodes that have a database.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        let mut members = self.everyone();
        members.retain(|node| !self.is_witness(*node));
        members
    }

    /// Does this node only vote?
    #[must_use]
    pub fn is_witness(&self, node: NodeId) -> bool {
        self.epoch(node).is_some_and(DataEpoch::is_witness)
    }

    /// The data epoch of a member, from its record or else from the decree.
    #[must_use]
    pub fn epoch(&self, node: NodeId) -> Option<DataEpoch> {
        let recorded = self.record(node).map(|r| r.epoch);
        recorded.or_else(|| self.decree.member(node).map(|m| m.epoch))
    }

    /// A node's name for people: from its record, the decree or its tombstone, else its UUID.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        let recorded = self.record(node).map(|r| r.name.to_string());
        let decreed = || self.decree.member(node).map(|m| m.name.to_string());
        let removed = || self.tombstones.get(&node).map(|t| t.name.to_string());
        recorded
            .or_else(decreed)
            .or_else(removed)
            .unwrap_or_else(|| node.short())
    }

    /// Version of each record, for an exchange by digest.
    #[must_use]
    pub fn versions(&self) -> BTreeMap<NodeId, u64> {
        self.all_records()
            .map(|record| (record.node, record.version))
            .collect()
    }
}

impl OwnMesh {
    /// The mesh with this roster.
    #[must_use]
    pub fn of(roster: &Roster) -> OwnMesh {
        let removed = roster.tombstones.keys().copied();
        OwnMesh {
            label: MeshLabel {
                id: roster.decree.cluster,
                ancestors: roster.decree.ancestors.clone(),
            },
            nodes: roster.members().into_iter().chain(removed).collect(),
        }
    }
}

/// May something of this node that is gone still be applied at the member of this record, which
/// has to be the same as the others?
pub(crate) fn may_still_apply(record: &NodeRecord, gone: NodeId) -> bool {
    // One that doesn't know yet that it is gone says so of an ordinary edge.
    let edge = record.edges.get(&gone);
    record.is_compared() && edge.is_some_and(|edge| edge.state != EdgeState::Missing)
}

/// A member that still subscribes to a node that is gone, and that node.
#[must_use]
pub fn follower_of_removed(roster: &Roster) -> Option<(NodeId, NodeId)> {
    let pairs = roster.tombstones.keys().flat_map(|gone| {
        let records = roster.records.values();
        records.map(move |record| (record, *gone))
    });
    let mut found = pairs.filter(|(record, gone)| may_still_apply(record, *gone));
    found.next().map(|(record, gone)| (record.node, gone))
}

#[cfg(test)]
pub(super) mod tests;
