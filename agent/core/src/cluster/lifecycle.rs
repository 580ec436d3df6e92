//! A node's irreversible facts. Only these are stored; the rest is derived.

use crate::cluster::record::JoinPhase;
use crate::cluster::roster::Decree;
use crate::ids::{Lsn, NodeId, Ordinal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// This node's persistent state. Persisted by the shell before it is acted on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct Lifecycle {
    /// The stage.
    pub stage: Stage,
    /// The ordinal, once assigned.
    pub ordinal: Option<Ordinal>,
    /// The first heartbeat after a leaving node has blocked its clients. A member that has seen it has all the node's
    /// writes.
    #[serde(default)]
    pub leave_after: Option<u64>,
    /// Whether the leaving node ignores unreachable members.
    #[serde(default)]
    pub leave_by_force: bool,
    /// The reason for this node's quarantine, if any.
    #[serde(default)]
    pub quarantined: Option<String>,
    /// Is it quarantined because this machine is a copy of another one, which is the member?
    #[serde(default)]
    pub copied: bool,
    /// Is its data to be discarded, so that the next join begins with a new epoch? Then it no longer matters what was
    /// seen of them.
    #[serde(default)]
    pub renew: bool,
    /// Has it ever finished joining? Then it votes on who belongs to the cluster, also while it is
    /// resynchronised.
    #[serde(default)]
    pub joined: bool,
    /// The member that the operator wants this node to be copied from, until it is ready again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_from: Option<NodeId>,
    /// Is it quarantined because it was removed while it was away? Then it keeps its slots, which hold what it had not sent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// The members that were down when this node joined, until it has edges with them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub joined_without: BTreeSet<NodeId>,
    /// Where the slots begin that this node has created for nodes that joined without it. None is created twice.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub late_slots: BTreeMap<NodeId, Lsn>,
}

/// The stages. A node only moves forward through them, or to `Left`; but one that lacks changes
/// becomes a joiner again.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default,
)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Not a member of any cluster.
    #[default]
    Single,
    /// Named by the decree, empty, its edges are made side by side.
    Founding,
    /// Enrolled; joins members that serve writes.
    Joining(JoinPhase),
    /// In the mesh: has taken writes, or may have.
    Ready,
    /// A member with a gap. Client connections are blocked, and its own changes drain before it becomes a joiner again.
    /// Or becomes ready again, if that can't be.
    Resyncing,
    /// Draining.
    Leaving,
    /// The node has left by an operator's command.
    Left,
}

impl Stage {
    /// The stage in which a node begins its membership, however it heard of the founding: those
    /// that the decree names make their edges side by side, unless its founder holds the data
    /// they must copy first.
    #[must_use]
    pub fn enrolled(decree: &Decree, me: NodeId) -> Stage {
        match decree.member(me) {
            Some(_) if !decree.founder_holds_data => Stage::Founding,
            Some(_) | None => Stage::Joining(JoinPhase::Leasing),
        }
    }

    /// How far a joining node has come.
    #[must_use]
    pub fn phase(self) -> Option<JoinPhase> {
        match self {
            Stage::Founding => Some(JoinPhase::Founding),
            Stage::Joining(phase) => Some(phase),
            Stage::Single | Stage::Ready | Stage::Resyncing | Stage::Leaving | Stage::Left => None,
        }
    }

    /// May applications have written here as a member of the mesh?
    #[must_use]
    pub fn took_writes(self) -> bool {
        match self {
            Stage::Ready | Stage::Resyncing | Stage::Leaving | Stage::Left => true,
            Stage::Single | Stage::Founding | Stage::Joining(_) => false,
        }
    }
}
