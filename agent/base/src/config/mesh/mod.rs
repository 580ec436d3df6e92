//! The strongest layer: what `config set` has given to all nodes.
//!
//! Each node keeps the version that it has applied in its state directory, so it also counts without an agent.

mod difference;
mod edit;
mod inherit;
mod stored;

pub use difference::{describe_difference, public_difference, public_value};
pub use edit::{
    Edit, apply_edits, assign_in_file, editable_document, edits_of_document, parse_assignment,
    parse_name, set_in_file,
};
pub use inherit::{for_restore, inherit_settings, overrides_repository, repository_digest};
pub use stored::{DIRECTORY, erase_files, read_applied, store_applied, store_files};

use super::fragment::{Fragment, SettingValue, parameter_name};
use super::keys::{self, ConfigKey};
use super::problem::{ConfigProblem, SettingOrigin};
use super::show::to_toml;
use super::sources::Merged;
use pgaa_core::cluster::mesh_config::MeshConfig;
use std::path::Path;
use toml_edit::{Item, Value};

impl Merged {
    /// The value that somebody has given to a key or a parameter, as TOML.
    fn stated(&self, name: &str) -> Option<String> {
        match parameter_name(name) {
            Some(name) => Some(to_toml(&SettingValue::Text(
                self.parameters().get(name)?.value.clone(),
            ))),
            None => self.set(name).map(to_toml),
        }
    }

    /// These layers with another state directory.
    pub(super) fn with_state_dir(&self, directory: &Path) -> Merged {
        let (mut fragment, mut merged) = (Fragment::default(), self.clone());
        fragment.set_item(
            "paths.state_dir",
            &toml_edit::value(&*directory.to_string_lossy()),
            SettingOrigin::Default,
        );
        merged.overlay(fragment, &mut Vec::new());
        merged
    }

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
            let key = keys::find_key(name);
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
