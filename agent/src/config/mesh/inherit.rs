//! The settings of `config set` that a restored mesh keeps: see `docs/backup.md`.

use super::public_value;
use crate::config::Loaded;
use pgaa_core::cluster::mesh_config::MeshConfig;

/// The new machines have found the backup by their own values of these.
const REPOSITORY_KEYS: [&str; 9] = [
    "backup.bucket",
    "backup.endpoint",
    "backup.key_id",
    "backup.key_type",
    "backup.path",
    "backup.port",
    "backup.region",
    "backup.repository",
    "backup.uri_style",
];

/// The settings that the database stores for a restore.
#[must_use]
pub fn for_restore(mesh: &MeshConfig) -> MeshConfig {
    let mut values = mesh.values.clone();
    values.retain(|name, _| !REPOSITORY_KEYS.contains(&name.as_str()));
    MeshConfig {
        version: mesh.version,
        values,
        files: [].into(),
    }
}

/// The settings of a mesh that this machine founds from a backup, and a sentence for each one that changes.
#[must_use]
pub fn inherit_settings(stored: &MeshConfig, machine: &Loaded) -> (MeshConfig, Vec<String>) {
    let (mut config, mut changes) = (stored.clone(), Vec::new());
    config.values.retain(|name, old| {
        let Some(new) = machine.files.stated(name) else {
            return true;
        };
        if new != *old {
            let [old, new] = [old.clone(), new].map(|it| public_value(name, it));
            changes.push(format!(
                "{name} is {new} instead of {old}, as the new configuration states"
            ));
        }
        false
    });
    changes.extend(drop_invalid(&mut config, machine));
    changes.extend(limit_copies(&mut config, machine));
    (config, changes)
}

/// Drops the settings with which the agent would not start.
fn drop_invalid(config: &mut MeshConfig, machine: &Loaded) -> Vec<String> {
    if machine.with_mesh(config).is_ok() {
        return Vec::new();
    }
    let mut changes = Vec::new();
    for (name, value) in std::mem::take(&mut config.values) {
        config.values.insert(name.clone(), value);
        if machine.with_mesh(config).is_err() {
            config.values.remove(&name);
            changes.push(format!(
                "{name} is unset, because it doesn't fit the new configuration"
            ));
        }
    }
    changes
}

/// Commits would wait for nodes that don't exist. A stated value counts, except in a drill.
fn limit_copies(config: &mut MeshConfig, machine: &Loaded) -> Vec<String> {
    let (nodes, mut changes) = (machine.settings.policy.expect, Vec::new());
    for name in ["durability.copies", "durability.sites"] {
        let stated = machine
            .files
            .stated(name)
            .filter(|_| machine.settings.restore.is_drill);
        let wanted = config
            .values
            .get(name)
            .cloned()
            .or(stated)
            .and_then(|it| it.parse::<u16>().ok());
        if let Some(wanted) = wanted.filter(|it| *it > nodes) {
            config.values.insert(name.to_owned(), nodes.to_string());
            config.version = config.version.max(1);
            changes.push(format!(
                "{name} is {nodes} instead of {wanted}, because the mesh starts with no more nodes"
            ));
        }
    }
    changes
}
