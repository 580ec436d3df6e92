//! Keeps the server module's triggers on all tables, also those that are older than the module or were changed on this
//! node alone. Restores those of our own tables.

use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use pgaa_base::events::EventKind;
use pgaa_core::reconcile::sweep;
use pgaa_core::time::Mono;
use pgaa_core::timer::LongTimer;
use pgaa_postgres::SqlError;
use std::time::Duration;

const JOB: Job = Job::polling(
    "creating the server module's triggers",
    Duration::from_secs(5),
);

/// The interval between two audits of a small schema that doesn't change.
const SWEEP: LongTimer = LongTimer::seconds(60, 20);

/// Gives the tables their triggers.
pub async fn protect_tables(node: &SchemaContext) -> Result<(), SqlError> {
    node.postgres
        .tables
        .update_send_modes(node.settings.notifies)
        .await?;
    node.postgres.tables.protect_tables().await.map(drop)
}

async fn restore_own_objects(node: &SchemaContext) -> Result<(), SqlError> {
    let restored = node.postgres.tables.restore_own_objects().await?;
    if !restored.is_empty() {
        let text = format!(
            "triggers or indexes of pgaa were missing or disabled, and are restored: {}. pgaa-agent verify shows whether nodes differ",
            restored.join(", ")
        );
        node.record_event(EventKind::ObjectsRestored, text);
    }
    Ok(())
}

pub(super) async fn run(node: &SchemaContext) {
    let (mut runner, mut clean) = (JOB.runner(node), None);
    loop {
        runner.await_due().await;
        let audited = audit_triggers(node, clean).await;
        clean = audited.as_ref().copied().unwrap_or_default();
        runner.finish(audited.map(drop).map_err(Into::into));
    }
}

/// The catalog's changes before an audit that has found nothing, and when the next sweep is due.
type CleanAudit = (i64, Mono);

/// Reads all tables, unless nothing has changed since `clean`.
async fn audit_triggers(
    node: &SchemaContext,
    clean: Option<CleanAudit>,
) -> Result<Option<CleanAudit>, SqlError> {
    let facts = node.server.last_facts();
    let (changes, tables) = facts.map_or((None, 0), |facts| {
        (facts.catalog_changes, facts.tables.len())
    });
    let (followed, now) = (
        node.postgres
            .tables
            .update_send_modes(node.settings.notifies)
            .await,
        node.clocks.mono(),
    );
    if matches!(followed, Ok(false))
        && clean.is_some_and(|(before, due)| changes == Some(before) && now < due)
    {
        return Ok(clean);
    }
    let restored = restore_own_objects(node).await;
    let were_right = node.postgres.tables.protect_tables().await?;
    followed.and(restored)?;
    Ok(changes
        .filter(|_| were_right)
        .zip(Some(now.plus(sweep::sweep_period(SWEEP.get(), tables)))))
}
