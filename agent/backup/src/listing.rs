//! The data of `backup list`, by mesh.

use pgaa_core::backup::Stanza;
use pgaa_core::backup::coverage::Restorable;
use pgaa_core::backup::meshes::{MeshRelation, Meshes, OwnMesh};
use pgaa_core::backup::repository::StanzaContents;
use pgaa_core::ids::ClusterId;
use serde::{Deserialize, Serialize};

/// A repository's contents.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listing {
    /// The stanzas of all meshes.
    pub stanzas: Vec<StanzaContents>,
    /// The spans that can be restored without naming a mesh.
    #[serde(flatten)]
    pub restorable: Restorable,
    /// The oldest first.
    #[serde(default)]
    pub meshes: Vec<ListedMesh>,
}

/// One mesh in the repository.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListedMesh {
    /// The ID that `--mesh` takes.
    pub id: ClusterId,
    /// The relation to this node's mesh.
    pub relation: MeshRelation,
    /// The meshes that it was restored from.
    pub ancestors: Vec<ClusterId>,
    /// The stanzas.
    pub stanzas: Vec<Stanza>,
    /// The spans that these stanzas can restore.
    #[serde(flatten)]
    pub restorable: Restorable,
}

impl Listing {
    /// `own` is this node's mesh.
    #[must_use]
    pub fn new(stanzas: Vec<StanzaContents>, own: Option<&OwnMesh>) -> Listing {
        let meshes = Meshes::new(stanzas.clone(), own);
        let listed = meshes.all().iter().map(|mesh| ListedMesh {
            id: mesh.label.id,
            relation: mesh.relation,
            ancestors: mesh.label.ancestors.clone(),
            stanzas: mesh.stanzas.iter().map(|it| it.stanza.clone()).collect(),
            restorable: Restorable::of(&mesh.stanzas),
        });
        Listing {
            stanzas,
            restorable: Restorable::of(&meshes.history(None).unwrap_or_default()),
            meshes: listed.collect(),
        }
    }

    /// The answer of `backup list`.
    pub fn into_outcome(self) -> anyhow::Result<pgaa_network::control::ActOutcome> {
        let text = match self.count() {
            0 => "there is no backup yet: pgaa-agent backup status".to_owned(),
            count => format!("{count} backups"),
        };
        Ok(pgaa_network::control::ActOutcome::done(text).with_json(serde_json::to_value(self)?))
    }

    /// How many backups there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.stanzas.iter().map(|it| it.backups.len()).sum()
    }
}
