//! Changes the local server's settings and client access.

use crate::daemon::state::agent::AgentState;
use crate::postgres::{self, Gate};
use anyhow::Context;
use std::sync::Arc;

/// Writes our file anew, and has it read: what only a restart changes waits for one.
pub async fn write_settings(node: &Arc<AgentState>) -> anyhow::Result<()> {
    let settings = node.settings.clone();
    let written = tokio::task::spawn_blocking(move || postgres::write_conf(&settings));
    let (needed, _) = written
        .await
        .context("writing the settings was interrupted")??;
    node.postgres.observer.compare_settings_with(needed).await;
    Ok(node.postgres.instance.reload_conf().await?)
}

/// Writes the block, reloads, and, when it was shut, ends the sessions that came in before.
pub async fn set_gate(node: &AgentState, gate: Gate) -> anyhow::Result<()> {
    postgres::set_gate(&node.settings, gate)?;
    node.postgres.instance.reload_conf().await?;
    if gate == Gate::Shut {
        node.postgres.instance.end_application_sessions().await?;
    }
    Ok(())
}
