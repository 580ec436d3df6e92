//! Copies the rows of materialized views. This step follows the indexes, because a dump creates a view that depends on a primary key
//! together with the indexes.

use super::is_transient;
use super::rows::{origin_name, transfer_rows};
use crate::state::context::JoinContext;
use pgaa_base::events::EventKind;
use pgaa_postgres::{CopyPlan, Source, SourceTable, TableSinceSnapshot};
use std::collections::BTreeSet;

/// The step that follows all views. The snapshot may be gone after it.
const VIEWS: &str = "views";

/// Copies the views that aren't `done`, and releases the snapshot. A view that can't be stored here doesn't fail the join.
pub(super) async fn copy_views(
    node: &JoinContext,
    server: &Source,
    plan: &CopyPlan,
    done: &BTreeSet<String>,
) -> anyhow::Result<()> {
    if plan.views.is_empty() || done.contains(VIEWS) {
        return Ok(());
    }
    for view in server.reader(plan).await?.views().await? {
        // A dot in a step's name would mark it as a table's step.
        let step = format!("view {}", view.name.replace('.', " "));
        if done.contains(&step) || view.since_snapshot == TableSinceSnapshot::Dropped {
            continue;
        }
        node.join
            .update_progress(|progress| progress.what = format!("copying {}", view.name));
        match copy_view(node, server, plan, &view, &step).await {
            Err(error) if !is_transient(&error) => {
                let name = &view.name;
                let text = format!(
                    "materialized view {name} could not be copied ({error:#}), and can't be queried here until its next refresh"
                );
                node.record_event(EventKind::ViewEmpty, text);
            }
            outcome => outcome?,
        }
    }
    let copier = &node.postgres.copier;
    copier.end_copy_sessions().await?;
    copier.finish_copy_step(&plan.snapshot, VIEWS, &[]).await?;
    // If that fails, the snapshot ends when the slot is read.
    let _ = server.release_snapshot().await;
    Ok(())
}

/// Each view has its own sessions, because an error leaves them in the middle of a copy.
async fn copy_view(
    node: &JoinContext,
    server: &Source,
    plan: &CopyPlan,
    view: &SourceTable,
    step: &str,
) -> anyhow::Result<()> {
    let copier = &node.postgres.copier;
    copier.end_copy_sessions().await?;
    let session = copier.copy_session(&origin_name(node, 0)).await?;
    let mut reader = server.reader(plan).await?;
    reader.request_rows(view).await?;
    transfer_rows(&mut reader, &session, view, |_| {}).await?;
    Ok(session.commit_view(&plan.snapshot, step, view).await?)
}
