//! Changing who belongs to the cluster, its keys or its settings: at most one change follows each link of the lineage, wherever
//! and however often it is proposed.
//!
//! For each link this is Paxos (Lamport, "Paxos Made Simple", 2001): a proposer asks all members that have
//! joined to support its ballot, takes over what any of them has accepted before, and has that accepted
//! by a majority. [`voter`] is a member's part, [`proposer`] the other. Must not know how messages travel.

pub mod proposer;
pub mod voter;

#[cfg(test)]
mod tests;

use crate::cluster::mesh_config::MeshConfig;
use crate::cluster::record::NodeRecord;
use crate::cluster::roster::{Roster, Tombstone};
use crate::cluster::state::NodeState;
use crate::ids::{KeyPrint, LineageId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One change of the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChange {
    /// The link that it adds to the lineage.
    pub link: LineageId,
    /// The removed node, if any, and its tombstone.
    pub removed: Option<(NodeId, Tombstone)>,
    /// The new keys, where the old ones end with it.
    #[serde(default)]
    pub keys: Option<KeyChange>,
    /// The next version of the mesh's settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<MeshConfig>,
}

impl MemberChange {
    /// Removes a node, and changes nothing else.
    #[must_use]
    pub fn removal(node: NodeId, tombstone: Tombstone, link: LineageId) -> MemberChange {
        MemberChange {
            link,
            removed: Some((node, tombstone)),
            keys: None,
            config: None,
        }
    }

    /// Changes the mesh's settings, and nothing else.
    #[must_use]
    pub fn of_config(config: MeshConfig, link: LineageId) -> MemberChange {
        MemberChange {
            link,
            removed: None,
            keys: None,
            config: Some(config),
        }
    }
}

/// The cluster gets a new CA, and certificates of the old one become invalid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// The fingerprint of the new CA's key.
    pub ca: KeyPrint,
    /// The remaining members, with their keys' fingerprints.
    pub members: BTreeMap<NodeId, KeyPrint>,
    /// The CA before it, if nobody else can know the old keys: then sessions and join tokens stay.
    #[serde(default)]
    pub routine_after: Option<KeyPrint>,
    /// How many nodes had been removed when these keys were made. None of those nodes knows the keys.
    #[serde(default)]
    pub removed_before: u32,
}

/// The number of an attempt. No two proposers have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberBallot {
    /// Higher than every one that the proposer has heard of.
    pub round: u64,
    /// The proposer.
    pub by: NodeId,
}

/// A proposer's request to every member that has joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteRequest {
    /// The last link that the proposer knows; the change follows it.
    pub after: Option<LineageId>,
    /// The proposer's ballot.
    pub ballot: MemberBallot,
    /// All that it counts.
    pub members: BTreeSet<NodeId>,
    /// `None` asks for support; else this change is to be accepted.
    pub change: Option<MemberChange>,
}

/// A member's answer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "one exists for each vote")]
pub enum MemberVerdict {
    /// It does what it was asked. Says what it had accepted before.
    Yes(Option<(MemberBallot, MemberChange)>),
    /// The voter's last link differs: both have to compare their rosters first.
    OtherLink,
    /// It knows a member that the proposer doesn't count.
    Uncounted(NodeId),
    /// It supports a later ballot.
    Outbid(MemberBallot),
    /// It can't vote now.
    Unable,
}

/// The members whose majority changes the membership: all that have ever finished joining. One that is
/// being resynchronised stays among them, so that majorities before and after always overlap.
#[must_use]
pub fn membership_voters(roster: &Roster) -> BTreeSet<NodeId> {
    let decree = &roster.decree;
    let counts = |node: &NodeId| {
        let founding = !decree.founder_holds_data || *node == decree.founder;
        let founded = founding && decree.member(*node).is_some();
        founded || roster.record(*node).is_some_and(has_joined)
    };
    roster.everyone().into_iter().filter(counts).collect()
}

/// A record that the first release has stored lacks `joined`.
fn has_joined(record: &NodeRecord) -> bool {
    let ready = matches!(
        record.state,
        NodeState::Ready | NodeState::Resyncing | NodeState::Leaving
    );
    record.joined || ready
}
