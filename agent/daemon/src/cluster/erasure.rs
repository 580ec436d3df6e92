//! Deletes the mesh's secrets from a node that has left or was removed. A rotation doesn't invalidate the root's key, the join tokens, the
//! balancers' key or the backups' secrets.
//!
//! Must not touch the operator's files in /etc/pgaa. The backup task deletes its own files, after it has archived the last WAL.

use crate::state::context::ClusterContext;
use log::{debug, warn};
use pgaa_base::config::{BALANCER_KEY, mesh};
use pgaa_base::events::EventKind;
use pgaa_base::trust::Authority;
use pgaa_base::trust::keys::KeySet;
use pgaa_core::cluster::mesh_config::{Inheritance, MeshConfig};
use std::sync::Arc;
use std::time::Duration;

/// The erasure is repeated, because each start reads the token file again.
const PERIOD: Duration = Duration::from_secs(2);

/// Runs until the agent stops.
pub async fn run(node: Arc<ClusterContext>) {
    let mut is_reported = false;
    loop {
        node.clocks.pulse(PERIOD).await;
        if !node.cluster.has_departed() {
            continue;
        }
        if let Err(error) = erase_keys(&node).and_then(|()| erase_settings(&node))
            && !std::mem::replace(&mut is_reported, true)
        {
            warn!("the mesh's secrets can't be deleted from this node yet: {error:#}");
        }
        if let Err(error) = erase_inheritance(&node).await {
            debug!("the mesh's settings can't be deleted from the database yet: {error:#}");
        }
    }
}

fn erase_keys(node: &ClusterContext) -> anyhow::Result<()> {
    let state_dir = &node.settings.paths.state_dir;
    node.trust.tokens.erase()?;
    KeySet::discard_all(state_dir)?;
    Authority::erase(state_dir)?;
    if node.trust.take_authority().is_some() {
        let text = "this node is no member any more, so it deletes the CA's key, the join tokens and the secrets from config set, and takes no more backups";
        node.record_event(EventKind::Left, text);
    }
    Ok(())
}

/// The agent then applies the roster's settings as usual.
fn erase_settings(node: &ClusterContext) -> anyhow::Result<()> {
    let has_secrets =
        |it: &MeshConfig| !it.files.is_empty() || it.values.contains_key(BALANCER_KEY);
    if node.cluster.with_roster(|it| has_secrets(&it.config)) == Some(true) {
        node.cluster.amend_roster(|roster| {
            roster.config.files.clear();
            roster.config.values.remove(BALANCER_KEY);
        })?;
    }
    if !has_secrets(&node.config.loaded().mesh) {
        mesh::erase_files(&node.settings.paths.state_dir)?;
    }
    Ok(())
}

/// The database stores the settings and the encrypted root, so that a restored mesh inherits them.
async fn erase_inheritance(node: &ClusterContext) -> anyhow::Result<()> {
    if !node.settings.policy.is_witness && *node.server.migrated() {
        let nothing = serde_json::to_string(&Inheritance::default())?;
        node.postgres.instance.store_mesh_config(&nothing).await?;
    }
    Ok(())
}
