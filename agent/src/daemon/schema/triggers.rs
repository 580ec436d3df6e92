//! Keeps the server module's triggers on all tables, also those that are older than the module or were changed on this
//! node alone.

use crate::daemon::state::context::SchemaContext;
use crate::daemon::state::periodic::Job;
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

pub(super) async fn run(node: &SchemaContext) {
    JOB.repeat(node, || async { Ok(protect_tables(node).await?) })
        .await;
}
