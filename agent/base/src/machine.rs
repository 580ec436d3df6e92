//! Notices that a node's disk is on another machine than before. The disk has then been moved or cloned.

use crate::config::Settings;
use crate::durable::{self, DurableError};
use crate::trust::sha256;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The files that identify a machine. A clone may keep the content of any one of them, but rarely of all.
const TRAITS: [&str; 3] = [
    "/etc/machine-id",
    "/proc/sys/kernel/hostname",
    "/var/lib/cloud/data/instance-id",
];

/// A pod has the same `TRAITS` wherever it runs. These files identify its Kubernetes cluster and namespace. The chart mounts the first
/// two, and Kubernetes mounts the others with a service account's token.
const POD_TRAITS: [&str; 4] = [
    "/etc/pgaa/kubernetes/ca.crt",
    "/etc/pgaa/kubernetes/namespace",
    "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt",
    "/var/run/secrets/kubernetes.io/serviceaccount/namespace",
];

/// The files' contents. They are read once, so that a new host name doesn't stop a running agent's backups.
static CONTENTS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let of_machine = TRAITS.map(|it| std::fs::read(it).unwrap_or_default());
    let of_pod = POD_TRAITS.iter().filter_map(|it| std::fs::read(it).ok());
    of_machine.into_iter().chain(of_pod).collect()
});

/// A container's digest also includes its advertised address, which a rescheduled pod keeps.
fn digest(settings: &Settings) -> String {
    let is_container = settings.paths.is_container();
    let address = settings.network.advertise.filter(|_| is_container);
    let mut traits = CONTENTS.clone();
    traits.extend(address.map(|it| it.to_string().into_bytes()));
    HEXLOWER.encode(&sha256(&traits.join(&0)))
}

/// The machine on which this node is known to be the real member, and not a clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMachine {
    digest: String,
    /// Has the mesh been seen running elsewhere since the disk came to another machine?
    pub runs_elsewhere: bool,
}

impl KnownMachine {
    /// The file's path.
    #[must_use]
    pub fn path(state_dir: &Path) -> PathBuf {
        state_dir.join("machine.json")
    }

    /// The stored machine, unless it is this one or there is none.
    pub fn former(settings: &Settings) -> Result<Option<KnownMachine>, DurableError> {
        let file = KnownMachine::path(&settings.paths.state_dir);
        let stored = durable::read_json::<KnownMachine>(&file)?;
        Ok(stored.filter(|it| it.digest != digest(settings)))
    }

    /// This machine.
    #[must_use]
    pub fn current(settings: &Settings) -> KnownMachine {
        KnownMachine {
            digest: digest(settings),
            runs_elsewhere: false,
        }
    }

    /// Stores it.
    pub fn store(&self, state_dir: &Path) -> Result<(), DurableError> {
        durable::write_json(&KnownMachine::path(state_dir), self)
    }
}
