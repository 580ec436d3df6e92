//! The strongest layer: what `config set` has given to all nodes.
//!
//! Each node keeps the version that it has applied in its state directory, so it also counts without an agent.

mod edit;
mod stored;

pub use edit::{
    Edit, apply_edits, assign, document, edits_of_document, parse_assignment, parse_name,
};
pub use stored::{DIRECTORY, read, store, store_files};

use super::fragment::Fragment;
use super::keys::{self, ConfigKey};
use super::problem::{ConfigProblem, SettingOrigin};
use super::sources::Merged;
use pgaa_core::mesh_config::MeshConfig;
use toml_edit::{Item, Value};

impl Merged {
    /// These layers, with the mesh's on top.
    #[must_use]
    pub fn with_mesh(&self, mesh: &MeshConfig, problems: &mut Vec<ConfigProblem>) -> Merged {
        let state_dir = self.path("paths.state_dir").unwrap_or_default();
        let values = mesh
            .values
            .iter()
            .map(|(name, text)| (name, text.parse::<Value>().ok()));
        let files = mesh.files.iter().map(|(name, file)| {
            let path = stored::file_path(&state_dir, name, file);
            (name, Some(Value::from(path.to_string_lossy().into_owned())))
        });
        let is_witness = self.is("node.role", "witness");
        let mut fragment = Fragment::default();
        for (name, value) in values.chain(files) {
            let key = keys::find(name);
            let fits = |key: &ConfigKey| {
                key.is_mesh_wide() && key.names_file() == mesh.files.contains_key(name)
            };
            match value.filter(|_| key.is_none_or(fits)) {
                Some(_) if is_witness && name.starts_with("backup.") => {}
                Some(value) => fragment.set_item(name, &Item::Value(value), SettingOrigin::Mesh),
                None => problems.push(ConfigProblem::new(
                    SettingOrigin::Mesh,
                    name,
                    "can't be set for all nodes",
                )),
            }
        }
        let mut merged = self.clone();
        merged.overlay(fragment, problems);
        merged
    }
}

/// What a restored mesh keeps. It has its own `[backup]`, by which it has found the backup.
#[must_use]
pub fn for_restore(mesh: &MeshConfig) -> MeshConfig {
    let mut values = mesh.values.clone();
    values.retain(|name, _| !name.starts_with("backup."));
    MeshConfig {
        version: mesh.version,
        values,
        files: [].into(),
    }
}
