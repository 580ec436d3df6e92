//! The applied version of the mesh's settings, in the state directory.

use crate::config::keys;
use crate::durable::{self, DurableError};
use pgaa_core::cluster::mesh_config::{MeshConfig, MeshFile};
use std::fs;
use std::path::{Path, PathBuf};

/// Below the state directory. It is no part of the node's identity: a restore in place keeps it.
pub const DIRECTORY: &str = "mesh-config";

const SETTINGS: &str = "settings.json";

/// A new content gets a new path, so that the agent notices it as a changed setting.
pub(super) fn file_path(state_dir: &Path, name: &str, file: &MeshFile) -> PathBuf {
    state_dir
        .join(DIRECTORY)
        .join(format!("{name}.{}", file.since))
}

/// Reads it; a node that has applied none has the initial one.
pub fn read_applied(state_dir: &Path) -> Result<MeshConfig, DurableError> {
    Ok(durable::read_json(&state_dir.join(DIRECTORY).join(SETTINGS))?.unwrap_or_default())
}

/// Writes the files that a version names, and returns their paths.
pub fn store_files(state_dir: &Path, mesh: &MeshConfig) -> Result<Vec<PathBuf>, DurableError> {
    let mut paths = Vec::new();
    for (name, file) in mesh
        .files
        .iter()
        .filter(|(name, _)| keys::find_key(name).is_some())
    {
        let (path, content) = (file_path(state_dir, name, file), file.content.0.as_bytes());
        if durable::read(&path)?.as_deref() != Some(content) {
            durable::make_directory(&state_dir.join(DIRECTORY), 0o700)?;
            durable::write(&path, content, 0o600)?;
        }
        paths.push(path);
    }
    Ok(paths)
}

/// Makes a version the applied one, and removes the files of others. Passphrases stay: only they open earlier repositories.
pub fn store_applied(state_dir: &Path, mesh: &MeshConfig) -> Result<(), DurableError> {
    let directory = state_dir.join(DIRECTORY);
    let mut kept = store_files(state_dir, mesh)?;
    kept.push(directory.join(SETTINGS));
    durable::make_directory(&directory, 0o700)?;
    durable::write_json(&directory.join(SETTINGS), mesh)?;
    let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
    let mut unused = entries
        .filter(|entry| {
            !entry
                .file_name()
                .to_string_lossy()
                .starts_with("backup.cipher_file.")
        })
        .map(|entry| entry.path())
        .filter(|path| !kept.contains(path));
    unused.try_for_each(|path| durable::remove(&path))
}

/// Removes the files of all versions, also the passphrases.
pub fn erase_files(state_dir: &Path) -> Result<(), DurableError> {
    let entries = fs::read_dir(state_dir.join(DIRECTORY))
        .into_iter()
        .flatten()
        .flatten();
    let mut files = entries.filter(|it| it.file_name().to_string_lossy().starts_with("backup."));
    files.try_for_each(|it| durable::remove(&it.path()))
}
