//! The backups: which node owns them, what is due, what can be restored.
//!
//! One node owns them by a claim in its record (`claim`); what lies in the repository is described
//! by `repository`. Must not know pgBackRest's programs and files, nor read a clock.

pub mod archiving;
pub mod claim;
pub mod coverage;
pub mod due;
pub mod meshes;
pub mod reach;
pub mod repository;

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The operator's backup settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupPolicy {
    /// Is there a repository?
    pub enabled: bool,
    /// Nodes that are to own the backups if one of them can, by name.
    pub prefer_nodes: Vec<String>,
    /// The preferred sites, which rank after the preferred nodes.
    pub prefer_sites: Vec<String>,
    /// Nodes that never own them.
    pub exclude_nodes: Vec<String>,
    /// Sites whose nodes never own them.
    pub exclude_sites: Vec<String>,
    /// `backup.failover_after_s`, if it is set: see [`BackupPolicy::hand_over`].
    pub failover_after: Option<Duration>,
    /// How much WAL may wait for the repository, bytes; `None`: half of what slots may hold back.
    pub waiting_bytes_max: Option<u64>,
    /// Is the mesh to be founded from a backup? Then it never forms empty.
    pub restores: bool,
}

/// How long an owner may be down. It outlasts a restart of its server, and is half of the default `backup.archive_timeout_s`.
const DOWN_MAX: Duration = Duration::from_secs(30);

/// How long a running owner may lag or be unable to archive. A large transaction delays every node, and a successor would do no better.
const BEHIND_MAX: Duration = Duration::from_secs(600);

impl BackupPolicy {
    /// How long other nodes wait before they take over from an owner. An owner that is down archives nothing, so it gets less time.
    #[must_use]
    pub fn hand_over(&self, is_owner_down: bool) -> Duration {
        let default = if is_owner_down { DOWN_MAX } else { BEHIND_MAX };
        self.failover_after.unwrap_or(default)
    }
}

/// The name of what one PostgreSQL cluster has in the repository. It names node and system
/// identifier, because WAL of one can't be replayed on another; not the node's name, which may
/// change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Stanza(String);

/// The prefix of all our stanzas.
const PREFIX: &str = "pgaa-";

impl Stanza {
    /// The stanza of a node's cluster.
    #[must_use]
    pub fn new(node: NodeId, system_identifier: u64) -> Stanza {
        Stanza(format!(
            "{PREFIX}{}-{system_identifier:016x}",
            node.0.simple()
        ))
    }

    /// One that was found in a repository; `None` where it is none of ours.
    #[must_use]
    pub fn read(name: &str) -> Option<Stanza> {
        let stanza = Stanza(name.to_owned());
        stanza.parts().map(|_| stanza.clone())
    }

    /// The stanza's node, and the system identifier of its cluster.
    #[must_use]
    pub fn parts(&self) -> Option<(NodeId, u64)> {
        let (node, system) = self.0.strip_prefix(PREFIX)?.split_once('-')?;
        let system = (system.len() == 16).then(|| u64::from_str_radix(system, 16).ok())??;
        let node: NodeId = node.parse().ok()?;
        // Only what `new` writes: one node has one spelling.
        (Stanza::new(node, system).0 == self.0).then_some((node, system))
    }

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Stanza {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The type of backup: full, differential or incremental.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    /// Builds on the previous backup of any kind.
    Incremental,
    /// Builds on the last full backup.
    Differential,
    /// Needs no other backup.
    Full,
}

impl BackupKind {
    /// All, the one that covers most first.
    pub const ALL: [BackupKind; 3] = [
        BackupKind::Full,
        BackupKind::Differential,
        BackupKind::Incremental,
    ];

    /// The word for people.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            BackupKind::Full => "full",
            BackupKind::Differential => "differential",
            BackupKind::Incremental => "incremental",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_stanza_names_node_and_cluster_and_strangers_are_passed_over() {
        let node = NodeId(Uuid::from_u128(7));
        let stanza = Stanza::new(node, 0x6b02_4c1e_a5e8_0001);
        assert_eq!(
            stanza.as_str(),
            "pgaa-00000000000000000000000000000007-6b024c1ea5e80001"
        );
        assert_eq!(Stanza::read(stanza.as_str()), Some(stanza.clone()));
        assert_eq!(stanza.parts(), Some((node, 0x6b02_4c1e_a5e8_0001)));
        for strange in [
            "",
            "main",
            "pgaa-",
            "pgaa-00000000-0000-0000-0000-000000000007-6b024c1ea5e80001",
            "pgaa-00000000000000000000000000000007-6B024C1EA5E80001",
            "pgaa-00000000000000000000000000000007-1",
            "pgaa-00000000000000000000000000000007-6b024c1ea5e80001/..",
        ] {
            assert_eq!(Stanza::read(strange), None, "{strange} was taken");
        }
    }
}
