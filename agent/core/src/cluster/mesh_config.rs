//! The settings that `pgaa-agent config set` has given to all nodes.
//!
//! A change is a link of the lineage, so [`crate::cluster::membership`] decides it and the roster carries it. Must not know what
//! a setting means.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The most that names, values and files may take together: every exchange of records carries them.
pub const BYTES_MAX: usize = 128 * 1024;

/// One version of the mesh's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshConfig {
    /// Counts the changes; 0 before the first.
    pub version: u64,
    /// Each value as TOML, by its setting's name.
    pub values: BTreeMap<String, String>,
    /// The content of settings that name a file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, MeshFile>,
}

/// What a database stores for the mesh that may be restored from its backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inheritance {
    /// The mesh's settings.
    #[serde(flatten)]
    pub config: MeshConfig,
    /// Digests of the values that each of these settings has had, also in the node's files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former: BTreeMap<String, BTreeSet<String>>,
    /// The root certificate and its key, encrypted with the repository's passphrase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_root: Option<String>,
}

impl Inheritance {
    /// Is there nothing to inherit?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Inheritance::default()
    }
}

/// A file that all nodes get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshFile {
    /// The version that has set this content.
    pub since: u64,
    /// The content.
    pub content: SecretText,
}

/// Text that `Debug` doesn't show.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretText(pub String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretText")
    }
}

/// How far one node has applied the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedConfig {
    /// The version in force there.
    pub version: u64,
    /// The parameters that wait for a restart of its server.
    pub restart_pending: Vec<String>,
    /// Why it is unknown whether any do.
    #[serde(default)]
    pub audit_error: Option<String>,
    /// Has its server failed to start with them?
    pub has_failed_start: bool,
    /// What a change of `[writes]` still waits for there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes_pending: Option<String>,
    /// Why settings have no effect there.
    pub problems: Vec<String>,
}

impl MeshConfig {
    /// Has nothing ever been set?
    #[must_use]
    pub fn is_initial(&self) -> bool {
        self.version == 0
    }

    /// Compare it with [`BYTES_MAX`].
    #[must_use]
    pub fn bytes(&self) -> usize {
        let values = self.values.iter().map(|(name, value)| (name, value.len()));
        let files = self.files.iter();
        let files = files.map(|(name, file)| (name, file.content.0.len()));
        values
            .chain(files)
            .map(|(name, size)| name.len() + size)
            .sum()
    }

    /// The setting as people see it, without a file's content.
    #[must_use]
    pub fn display_value(&self, name: &str) -> Option<String> {
        let file = |file: &MeshFile| format!("\"/(the file of version {})\"", file.since);
        let value = self.values.get(name).cloned();
        value.or_else(|| self.files.get(name).map(file))
    }

    /// The names of all that is set.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.values.keys().chain(self.files.keys())
    }
}
