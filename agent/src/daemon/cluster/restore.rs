//! Restores the backup that `[restore]` names, on the one new machine that is to found the mesh.
//!
//! The founding protocol picks that machine, and forms no cluster without its database. A member never restores.

use crate::daemon::state::context::ClusterContext;
use crate::daemon::state::formation::RestoreProgress;
use crate::events::EventKind;
use crate::restore::RestoreSource;
use crate::restore::found::{MeshRestore, MeshRestoreRequest};
use log::info;
use pgaa_core::restore::found::Role;
use std::sync::Arc;
use std::time::Duration;

/// Between two checks whether this node is the candidate.
const PERIOD: Duration = Duration::from_millis(250);

/// After a failure, doubled each time. A corrected key or a late package is picked up without a restart.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// For as long as the agent runs.
pub async fn run(node: Arc<ClusterContext>) {
    let mut retry = RETRY_MIN;
    let mut reported = String::new();
    while let Err(error) = attempt(&node).await {
        let text = format!("the backup can't be restored, so no mesh forms: {error:#}");
        if text != reported {
            node.event(EventKind::RestoreFailed, &text);
        }
        node.formation
            .set_restore(Some(RestoreProgress::Failed(text.clone())));
        reported = text;
        tokio::time::sleep(retry).await;
        retry = (retry * 2).min(RETRY_MAX);
    }
    node.formation.set_restore(None);
    std::future::pending().await
}

/// Returns when the database is restored, or when this node is a member.
async fn attempt(node: &ClusterContext) -> anyhow::Result<()> {
    let settings = &node.settings;
    let mut told = |text: &str| {
        info!("restoring the mesh: {text}");
        node.formation
            .set_restore(Some(RestoreProgress::Running(text.to_owned())));
    };
    let is_member = node.cluster.with_roster(|_| ()).is_some();
    let restore = match MeshRestore::interrupted(settings)?.filter(|_| !is_member) {
        Some(restore) => Some(restore),
        None => prepare(node, &mut told).await?,
    };
    let Some(restore) = restore else {
        return MeshRestore::discard_unused(settings).await;
    };
    restore.finish(&mut told).await?;
    node.event(
        EventKind::MeshRestored,
        "this node has restored the backup, and founds the mesh with it",
    );
    Ok(())
}

/// Restores a copy beside the empty database. `None` if this node is not to found the mesh.
async fn prepare(
    node: &ClusterContext,
    told: &mut (dyn FnMut(&str) + Send),
) -> anyhow::Result<Option<MeshRestore>> {
    let wanted = &node.settings.restore;
    let Some(target) = wanted.target else {
        return Ok(None);
    };
    if !await_candidacy(node).await {
        return Ok(None);
    }
    let request = MeshRestoreRequest {
        role: Role::NewMachine,
        source: RestoreSource {
            target,
            stanza: None,
            mesh: wanted.mesh.clone(),
        },
        typed: Some(format!("{target:?}")),
    };
    // `status` keeps the last failure while the repository is asked again.
    let mut restore =
        MeshRestore::plan(&node.settings, request, node.clocks.wall(), &mut |_| {}).await?;
    restore.prepare(told).await?;
    // Another machine may have become the candidate meanwhile.
    Ok(await_candidacy(node).await.then_some(restore))
}

/// Returns false once this node is a member.
async fn await_candidacy(node: &ClusterContext) -> bool {
    while node.cluster.with_roster(|_| ()).is_none() {
        if node.formation.founding().has_to_restore() {
            return true;
        }
        node.formation.set_restore(None);
        tokio::time::sleep(PERIOD).await;
    }
    false
}
