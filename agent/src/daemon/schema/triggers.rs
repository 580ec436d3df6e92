//! Keeps the server module's triggers on all tables, also those that are older than the module or were changed on this
//! node alone. Restores those of our own tables.

use crate::daemon::state::context::SchemaContext;
use crate::daemon::state::periodic::Job;
use crate::events::EventKind;
use crate::postgres::SqlError;
use std::time::Duration;

/// Each run reads the list of all tables.
const JOB: Job = Job::polling(
    "creating the server module's triggers",
    Duration::from_secs(5),
);

/// Gives the tables the triggers that all members can work with.
pub async fn protect_tables(node: &SchemaContext) -> Result<(), SqlError> {
    if let Some(members) = node.cluster.with_roster(|roster| roster.members()) {
        node.postgres
            .tables
            .follow_modules(&members, node.settings.notifies)
            .await?;
    }
    node.postgres.tables.protect_tables().await
}

async fn restore_own_objects(node: &SchemaContext) -> Result<(), SqlError> {
    let restored = node.postgres.tables.restore_own_objects().await?;
    if !restored.is_empty() {
        let text = format!(
            "triggers or indexes of pgaa were missing or disabled, and are restored: {}. pgaa-agent verify shows whether nodes differ",
            restored.join(", ")
        );
        node.event(EventKind::ObjectsRestored, text);
    }
    Ok(())
}

pub(super) async fn run(node: &SchemaContext) {
    JOB.repeat(node, || async {
        let restored = restore_own_objects(node).await;
        Ok(protect_tables(node).await.and(restored)?)
    })
    .await;
}
