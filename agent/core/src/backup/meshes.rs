//! Assigns a repository's stanzas to meshes, and selects the backups that a restore may use.
//!
//! Each backup is labelled with its mesh and that mesh's ancestors. Releases up to 0.2.0 wrote no label. Such a stanza belongs
//! to the mesh that knows its node; for everybody else it is a mesh of its own, with its node's ID.

use super::repository::StanzaContents;
use crate::ids::{ClusterId, NodeId};
use crate::time::Wall;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// Bounds the label. Older ancestors can still be named.
const ANCESTORS_MAX: usize = 32;

/// A mesh, and the meshes that it was restored from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshLabel {
    /// The cluster's ID.
    pub id: ClusterId,
    /// The nearest first.
    pub ancestors: Vec<ClusterId>,
}

/// The mesh that reads the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnMesh {
    /// The label of the mesh's backups.
    pub label: MeshLabel,
    /// The members, and the nodes that it has removed.
    pub nodes: BTreeSet<NodeId>,
}

/// The relation of a mesh in the repository to the reader's mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MeshRelation {
    /// The same mesh.
    Own,
    /// The reader was restored from it.
    Ancestor,
    /// It was restored from the reader.
    Descendant,
    /// None of these, or the reader is in no mesh.
    Other,
}

/// The stanzas of one mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshBackups {
    /// The label of the mesh's backups.
    pub label: MeshLabel,
    /// The relation of a mesh in the repository to the reader's mesh.
    pub relation: MeshRelation,
    /// Each has a backup, unless the mesh is the reader's.
    pub stanzas: Vec<StanzaContents>,
}

impl MeshBackups {
    /// When its oldest backup was complete.
    #[must_use]
    pub fn first_backup_at(&self) -> Option<Wall> {
        self.backup_times().min()
    }

    /// When it last wrote to the repository.
    #[must_use]
    pub fn last_write_at(&self) -> Option<Wall> {
        let archived = self.stanzas.iter().filter_map(|it| it.archived_at);
        self.backup_times().chain(archived).max()
    }

    fn backup_times(&self) -> impl Iterator<Item = Wall> {
        let backups = self.stanzas.iter().flat_map(|it| &it.backups);
        backups.map(|it| it.stopped_at)
    }

    /// The ancestors of a mesh that is restored from this one.
    #[must_use]
    pub fn ancestry(&self) -> Vec<ClusterId> {
        let unlabelled = self.stanzas.iter().filter(|it| it.mesh.is_none());
        let others = unlabelled.filter_map(stand_in_id);
        std::iter::once(self.label.id)
            .chain(others.filter(|id| *id != self.label.id))
            .chain(self.label.ancestors.iter().copied())
            .take(ANCESTORS_MAX)
            .collect()
    }

    /// The mesh's index among these ancestors. Its stanzas may have got their label after the restore.
    fn generation(&self, ancestors: &[ClusterId]) -> Option<usize> {
        let is_meant = |id: &ClusterId| {
            *id == self.label.id || self.stanzas.iter().any(|it| stand_in_id(it) == Some(*id))
        };
        ancestors.iter().position(is_meant)
    }

    /// Is it one of these ancestors, or was it restored from one?
    #[must_use]
    pub fn is_related(&self, ancestors: &[ClusterId]) -> bool {
        self.generation(ancestors).is_some()
            || self.label.ancestors.iter().any(|id| ancestors.contains(id))
    }

    /// Does it consist of stanzas without a label?
    #[must_use]
    pub fn is_unlabelled(&self) -> bool {
        self.stanzas.iter().all(|it| it.mesh.is_none())
    }
}

fn stand_in_id(contents: &StanzaContents) -> Option<ClusterId> {
    contents.stanza.parts().map(|(node, _)| ClusterId(node.0))
}

/// No single mesh is meant.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UnclearMesh {
    /// The name fits no mesh, or several.
    #[error("{0:?} does not name one mesh of the repository")]
    Name(String),
    /// The reader is in no mesh, and finds several.
    #[error("the repository has the backups of several meshes")]
    Several,
}

/// The meshes of a repository, the oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meshes {
    all: Vec<MeshBackups>,
    own: Option<MeshLabel>,
}

impl Meshes {
    /// Sorts the stanzas by mesh.
    #[must_use]
    pub fn new(contents: Vec<StanzaContents>, own: Option<&OwnMesh>) -> Meshes {
        let mut by_id: BTreeMap<ClusterId, MeshBackups> = BTreeMap::new();
        for stanza in contents {
            if let Some(label) = label_of(&stanza, own) {
                let mesh = by_id.entry(label.id).or_insert(MeshBackups {
                    label,
                    relation: MeshRelation::Other,
                    stanzas: Vec::new(),
                });
                mesh.stanzas.push(stanza);
            }
        }
        let own = own.map(|own| own.label.clone());
        let mut all: Vec<MeshBackups> = by_id.into_values().collect();
        for mesh in &mut all {
            mesh.relation = relation_to_own(mesh, own.as_ref());
        }
        all.sort_by_key(MeshBackups::first_backup_at);
        Meshes { all, own }
    }

    /// All of them.
    #[must_use]
    pub fn all(&self) -> &[MeshBackups] {
        &self.all
    }

    /// The reader's own.
    #[must_use]
    pub fn own(&self) -> Option<&MeshBackups> {
        self.all.iter().find(|it| it.relation == MeshRelation::Own)
    }

    /// The one whose ID begins like this.
    pub fn find_by_prefix(&self, name: &str) -> Result<&MeshBackups, UnclearMesh> {
        let prefix = name.to_ascii_lowercase();
        let fits = |mesh: &&MeshBackups| mesh.label.id.to_string().starts_with(&prefix);
        match self.all.iter().filter(fits).collect::<Vec<_>>()[..] {
            [one] if !name.is_empty() => Ok(one),
            _ => Err(UnclearMesh::Name(name.to_owned())),
        }
    }

    /// The stanzas that a restore chooses from: those of the named mesh, else of the reader's, else of the only one there is.
    /// Its ancestors add the time before it.
    pub fn history(&self, name: Option<&str>) -> Result<Vec<StanzaContents>, UnclearMesh> {
        let head = match (name, &self.own) {
            (Some(name), _) => &self.find_by_prefix(name)?.label,
            (None, Some(own)) => own,
            (None, None) => match self.heads()[..] {
                [] => return Ok(Vec::new()),
                [one] => &one.label,
                [..] => return Err(UnclearMesh::Several),
            },
        };
        let line: Vec<ClusterId> = [&[head.id][..], &head.ancestors].concat();
        let placed = self
            .all
            .iter()
            .filter_map(|it| Some((it.generation(&line)?, it)));
        let (mut history, mut end) = (Vec::new(), None);
        for mesh in placed.collect::<BTreeMap<_, _>>().into_values() {
            history.extend(
                mesh.stanzas
                    .iter()
                    .filter_map(|it| contents_before(it, end)),
            );
            // Stanzas without a label may be those of one mesh, side by side.
            if mesh.label.id == head.id || !mesh.is_unlabelled() {
                end = end.into_iter().chain(mesh.first_backup_at()).min();
            }
        }
        Ok(history)
    }

    /// The newest mesh that this `[restore]` section has founded, or that descends from such a mesh.
    #[must_use]
    pub fn newest_restored_by(&self, request: &str) -> Option<&MeshBackups> {
        let has_request = |mesh: &&MeshBackups| {
            mesh.stanzas
                .iter()
                .any(|it| it.restore_request.as_deref() == Some(request))
        };
        let founded: Vec<ClusterId> = self
            .all
            .iter()
            .filter(has_request)
            .map(|it| it.label.id)
            .collect();
        self.all
            .iter()
            .rfind(|mesh| mesh.ancestry().iter().any(|id| founded.contains(id)))
    }

    /// The meshes from which no other was restored. One that went on beside its descendant is the original of a drill.
    /// A second restore from the same ancestor succeeds the first.
    fn heads(&self) -> Vec<&MeshBackups> {
        let is_succeeded = |mesh: &MeshBackups| {
            let mut others = self.all.iter().filter(|it| it.label.id != mesh.label.id);
            others.any(|later| {
                mesh.is_related(&later.label.ancestors)
                    && mesh.last_write_at() <= later.first_backup_at()
            })
        };
        self.all.iter().filter(|it| !is_succeeded(it)).collect()
    }
}

/// `None` for a stanza that has no backup, and isn't the reader's.
fn label_of(contents: &StanzaContents, own: Option<&OwnMesh>) -> Option<MeshLabel> {
    let (node, _) = contents.stanza.parts()?;
    let known = own.filter(|own| own.nodes.contains(&node));
    let alone = (!contents.backups.is_empty()).then(|| MeshLabel {
        id: ClusterId(node.0),
        ancestors: Vec::new(),
    });
    let label = contents.mesh.as_ref().or(known.map(|own| &own.label));
    label.cloned().or(alone)
}

fn relation_to_own(mesh: &MeshBackups, own: Option<&MeshLabel>) -> MeshRelation {
    match own {
        Some(own) if own.id == mesh.label.id => MeshRelation::Own,
        Some(own) if mesh.generation(&own.ancestors).is_some() => MeshRelation::Ancestor,
        Some(own) if mesh.label.ancestors.contains(&own.id) => MeshRelation::Descendant,
        Some(_) | None => MeshRelation::Other,
    }
}

/// The part of a stanza before `end`, if there is one.
fn contents_before(contents: &StanzaContents, end: Option<Wall>) -> Option<StanzaContents> {
    let mut part = contents.clone();
    let Some(end) = end.map(|end| Wall(end.0.saturating_sub(1))) else {
        return Some(part);
    };
    part.backups.retain(|backup| backup.stopped_at <= end);
    part.archived_at = part.archived_at.map(|at| at.min(end));
    if let Some(coverage) = &mut part.coverage {
        coverage.until = coverage.until.min(end);
    }
    (!part.backups.is_empty()).then_some(part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::repository::tests::{backup, stanza};
    use uuid::Uuid;

    fn id(number: u128) -> ClusterId {
        ClusterId(Uuid::from_u128(number << 96))
    }

    fn label(mesh: u128, ancestors: &[u128]) -> MeshLabel {
        MeshLabel {
            id: id(mesh),
            ancestors: ancestors.iter().copied().map(id).collect(),
        }
    }

    fn of(node: u128, mesh: Option<MeshLabel>, from: i64, until: i64) -> StanzaContents {
        let contents = stanza(node << 96, vec![backup(from - 1, from, None)], Some(until));
        StanzaContents { mesh, ..contents }
    }

    fn reader(label: MeshLabel, nodes: &[u128]) -> OwnMesh {
        let nodes = nodes.iter().map(|node| NodeId(id(*node).0)).collect();
        OwnMesh { label, nodes }
    }

    fn ends(meshes: &Meshes, name: Option<&str>) -> Result<Vec<i64>, UnclearMesh> {
        let history = meshes.history(name)?;
        Ok(history.iter().map(|it| it.archived_at.unwrap().0).collect())
    }

    #[test]
    fn a_mesh_uses_another_ones_backups_only_by_name() {
        let lost = of(1, Some(label(0xa, &[])), 10, 20);
        let new = reader(label(0xb, &[]), &[2]);
        let meshes = Meshes::new(vec![lost], Some(&new));
        assert_eq!(ends(&meshes, None), Ok(vec![]));
        assert_eq!(ends(&meshes, Some("0000000A")), Ok(vec![20]));
        for name in ["", "f"] {
            assert_eq!(
                ends(&meshes, Some(name)),
                Err(UnclearMesh::Name(name.into()))
            );
        }
    }

    #[test]
    fn a_stanza_without_a_label_belongs_to_the_mesh_that_knows_its_node() {
        let contents = vec![of(1, None, 10, 20), of(2, None, 30, 40), of(3, None, 5, 50)];
        let meshes = Meshes::new(contents.clone(), Some(&reader(label(0xa, &[]), &[1, 2])));
        assert_eq!(ends(&meshes, None), Ok(vec![20, 40]));
        let ancestors = meshes.own().unwrap().ancestry();
        assert_eq!(ancestors, [id(0xa), id(1), id(2)]);
        let restored = Meshes::new(contents, Some(&reader(label(0xb, &[0xa, 1, 2]), &[])));
        assert_eq!(ends(&restored, None), Ok(vec![20, 40]));
    }

    #[test]
    fn ancestors_supply_only_the_time_before_the_mesh() {
        let original = of(1, Some(label(0xa, &[])), 10, 90);
        let drill = of(2, Some(label(0xb, &[0xa])), 50, 70);
        let both = vec![original, drill];
        let seen_by = |label| Meshes::new(both.clone(), Some(&reader(label, &[])));
        assert_eq!(ends(&seen_by(label(0xb, &[0xa])), None), Ok(vec![70, 49]));
        let original = seen_by(label(0xa, &[]));
        assert_eq!(ends(&original, None), Ok(vec![90]));
        assert_eq!(original.all()[1].relation, MeshRelation::Descendant);
    }

    #[test]
    fn a_second_restore_succeeds_the_first_and_a_used_request_leads_to_its_newest_descendant() {
        let mut first = of(2, Some(label(0xb, &[0xa])), 30, 40);
        first.restore_request = Some("15".to_owned());
        let contents = vec![
            of(1, Some(label(0xa, &[])), 10, 20),
            first,
            of(3, Some(label(0xc, &[0xb, 0xa])), 50, 60),
            of(4, Some(label(0xd, &[0xa])), 70, 80),
        ];
        let meshes = Meshes::new(contents, None);
        assert_eq!(ends(&meshes, None), Ok(vec![80, 20]));
        let newest = |request| meshes.newest_restored_by(request).map(|it| it.label.id);
        assert_eq!((newest("15"), newest("16")), (Some(id(0xc)), None));
    }

    #[test]
    fn a_new_machine_needs_no_name_for_one_line_of_descent() {
        let seen = |first_until, ancestors: &[u128]| {
            let first = of(1, Some(label(0xa, &[])), 10, first_until);
            let second = of(2, Some(label(0xb, ancestors)), 50, 70);
            ends(&Meshes::new(vec![first, second], None), None)
        };
        assert_eq!(seen(40, &[0xa]), Ok(vec![70, 40]));
        assert_eq!(seen(60, &[0xa]), Err(UnclearMesh::Several), "a drill");
        assert_eq!(seen(40, &[]), Err(UnclearMesh::Several), "an empty mesh");
    }
}
