//! The whole mesh's way back: the steps by which a node with a restored database becomes the one
//! that founds a new mesh, and the others become empty nodes that join it.
//!
//! Everything is set aside and nothing removed, so that a wrong time can be named again. The steps
//! are in the order in which a crash between any two leaves a node that can't take part in either
//! mesh by accident.

use super::Target;
use crate::cluster::mesh_config::Inheritance;
use serde::{Deserialize, Serialize};

/// One step. Each can be repeated, and is skipped when it was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStep {
    /// The backup is restored beside the old database, and recovered.
    Restore,
    /// The old mesh's objects are removed from the copy.
    Strip,
    /// Identity, certificates, CA, keyring and roster of the old mesh are set aside.
    SetIdentityAside,
    /// The old database is set aside.
    SetDatabaseAside,
    /// The restored one takes its place.
    PutInPlace,
    /// The empty server of a new machine is about to be stopped. From here on the restore is always finished.
    StopServer,
    /// PostgreSQL is started on it.
    StartServer,
}

/// This node's role in the restored mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It founds the new mesh, with the restored rows.
    Founder,
    /// It joins it, empty.
    Joiner,
    /// It is a new machine that founds the mesh by its configuration. Its agent does the steps, and keeps its identity.
    NewMachine,
}

impl Role {
    /// The role's steps, in order.
    #[must_use]
    pub fn steps(self) -> &'static [RestoreStep] {
        match self {
            Role::Founder => &[
                RestoreStep::Restore,
                RestoreStep::Strip,
                RestoreStep::SetIdentityAside,
                RestoreStep::SetDatabaseAside,
                RestoreStep::PutInPlace,
            ],
            Role::Joiner => &[RestoreStep::SetIdentityAside, RestoreStep::SetDatabaseAside],
            Role::NewMachine => &[
                RestoreStep::Restore,
                RestoreStep::Strip,
                RestoreStep::StopServer,
                RestoreStep::SetDatabaseAside,
                RestoreStep::PutInPlace,
                RestoreStep::StartServer,
            ],
        }
    }
}

/// How far it has come on this node; kept in a file until it is done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshRestoreState {
    /// This node's role in the restored mesh.
    pub role: Role,
    /// Part of the names under which things are set aside: when it began.
    pub stamp: String,
    /// The steps that are done.
    pub done: Vec<RestoreStep>,
    /// The recovery target and its stanza.
    #[serde(default)]
    pub past: Option<(Target, Option<String>)>,
    /// The mesh whose backups are restored.
    #[serde(default)]
    pub mesh: Option<String>,
    /// The moment as it was typed. "20m ago" means the same moment when the command is repeated.
    #[serde(default)]
    pub typed: Option<String>,
    /// The mesh's settings that the backup has.
    #[serde(default, skip_serializing_if = "Inheritance::is_empty")]
    pub config: Inheritance,
    /// A warning about commits that the restored database may lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl MeshRestoreState {
    /// The steps that are left.
    #[must_use]
    pub fn remaining_steps(&self) -> Vec<RestoreStep> {
        let steps = self.role.steps().iter();
        steps
            .filter(|step| !self.done.contains(step))
            .copied()
            .collect()
    }

    /// Notes that a step is done.
    pub fn finish(&mut self, step: RestoreStep) {
        if !self.done.contains(&step) {
            self.done.push(step);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journey_goes_on_where_it_was() {
        let mut journey = MeshRestoreState {
            role: Role::Founder,
            stamp: "x".to_owned(),
            done: Vec::new(),
            past: None,
            mesh: None,
            typed: None,
            config: Inheritance::default(),
            warning: None,
        };
        assert_eq!(journey.remaining_steps(), Role::Founder.steps());
        journey.finish(RestoreStep::Restore);
        journey.finish(RestoreStep::Restore);
        assert_eq!(journey.remaining_steps().first(), Some(&RestoreStep::Strip));
        assert_eq!(journey.done.len(), 1);
        for step in Role::Founder.steps() {
            journey.finish(*step);
        }
        assert_eq!(journey.remaining_steps(), []);
    }

    /// With the new database under the old identity a node would speak for a member that it isn't
    /// any more.
    #[test]
    fn the_identity_goes_before_the_database_is_touched() {
        for role in [Role::Founder, Role::Joiner] {
            let place = |step| role.steps().iter().position(|of| *of == step);
            let identity = place(RestoreStep::SetIdentityAside).unwrap();
            assert!(identity < place(RestoreStep::SetDatabaseAside).unwrap());
        }
    }
}
