//! Operators' requests about settings and restarts.

use crate::balancer::BalancerFile;
use pgaa_base::config::mesh::Edit;
use pgaa_core::cluster::mesh_config::AppliedConfig;
use pgaa_core::ids::NodeId;
use serde::{Deserialize, Serialize};

/// One request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ConfigAct {
    /// Return the mesh's settings as a file to edit.
    Document,
    /// Change them. Returns the new version, if there is one.
    Change {
        /// The changes.
        edits: Vec<Edit>,
        /// Only check them, and show the difference.
        dry_run: bool,
    },
    /// Return a [`MemberConfig`] for each member.
    States,
    /// Read this node's files again. Returns whether the agent restarts for it.
    Reload,
    /// Restart a member's server.
    Restart(NodeId),
    /// Restart this node's server, although that may break replication.
    ForceRestart,
    /// Admit applications although the server lacks the module.
    AllowWithoutModule,
    /// Return the connection string and the root certificate.
    Connection,
    /// Return a file of a load balancer.
    Balancer {
        /// Which file.
        file: BalancerFile,
        /// The site whose nodes it prefers.
        site: Option<String>,
    },
    /// Return the configuration of Prometheus.
    ScrapeJob,
    /// Return the configuration of a Prometheus that asks these load balancers for the nodes.
    ScrapeJobThrough(Vec<String>),
    /// Return the join token for the mesh's current user-data.
    UserDataToken,
}

/// How far a member has applied the settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberConfig {
    /// The node's ID.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// Does gossip reach it? Then a missing answer may only be a restart of its agent.
    pub is_up: bool,
    /// The answer, or why there is none.
    pub applied: Result<AppliedConfig, String>,
}
