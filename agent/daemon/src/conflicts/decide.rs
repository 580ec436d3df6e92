//! Conflicts that `cluster.conflict_resolution` doesn't leave to the later commit.
//!
//! All nodes have the later row. The node that has written it keeps the older row when that arrives. With
//! `apply_remote` it writes the older row as a new change, which all nodes get. With `error` it stops applying changes
//! of that author, until a person has decided.

use crate::state::agent::AgentState;
use crate::state::context::ConflictsContext;
use anyhow::{Context, bail};
use log::warn;
use pgaa_base::events::EventKind;
use pgaa_core::conflicts::undecided::UndecidedConflict;
use pgaa_core::policy::ConflictResolution;
use pgaa_core::rows::RowValues;
use pgaa_network::control::ActOutcome;
use std::sync::Arc;
use std::time::Duration;

/// The polling interval. New conflicts are checked as soon as they are found.
const PAUSE: Duration = Duration::from_secs(10);

/// Runs until the agent stops.
pub async fn run(node: Arc<ConflictsContext>) {
    let (mut is_cleared, mut reported) = (false, None);
    loop {
        let ready = *node.server.migrated() && node.server.summary().epoch.is_some();
        if ready {
            let error = run_once(&node, &mut is_cleared).await.err();
            let text = error.map(|error| format!("{error:#}"));
            if let Some(text) = text.as_ref().filter(|_| text != reported) {
                warn!("conflicts can't be decided at the moment: {text}");
            }
            reported = text;
        }
        tokio::select! {
            () = node.clocks.pulse(if ready { PAUSE } else { Duration::from_secs(1) }) => {}
            () = node.conflicts.found() => {}
        }
    }
}

/// `is_cleared` records that the undecided conflicts of an earlier policy have been removed.
async fn run_once(node: &Arc<ConflictsContext>, is_cleared: &mut bool) -> anyhow::Result<()> {
    let policy = node.settings.policy.conflict_resolution;
    if !*is_cleared {
        if !policy.needs_older_row() {
            node.postgres.conflicts.forget_undecided(None).await?;
        }
        *is_cleared = true;
    }
    if !policy.needs_older_row() {
        return Ok(());
    }
    for one in node.postgres.conflicts.undecided().await? {
        if one.row.as_ref().is_none_or(RowValues::is_empty) {
            give_up(node, &one).await?;
        } else if policy == ConflictResolution::ApplyRemote {
            apply_remote(node, &one).await?;
        }
    }
    publish_undecided(node).await
}

/// Without the older row there is nothing to decide: a person can still write it.
async fn give_up(node: &ConflictsContext, one: &UndecidedConflict) -> anyhow::Result<()> {
    node.postgres
        .conflicts
        .forget_undecided(Some(one.id))
        .await?;
    let text = format!(
        "a conflict was left to the later commit, because the older row was not kept (the limit is 16 MB): {}",
        one.describe_rows(&provider_name(node, one))
    );
    node.record_event(EventKind::ConflictLeft, text);
    Ok(())
}

fn provider_name(node: &AgentState, one: &UndecidedConflict) -> String {
    let roster = node.cluster.roster();
    roster.map_or_else(|| one.provider.short(), |r| r.name_of(one.provider))
}

/// Writes the older row, unless somebody has changed the later one since: he knew that one.
async fn apply_remote(node: &Arc<ConflictsContext>, one: &UndecidedConflict) -> anyhow::Result<()> {
    let written = write_older_row(node, one, true).await?;
    node.postgres
        .conflicts
        .forget_undecided(Some(one.id))
        .await?;
    let what = if written {
        "the older row was written again"
    } else {
        "the later row stays: it has been changed since"
    };
    let text = format!(
        "a conflict is decided, {what}: {}",
        one.describe_rows(&provider_name(node, one))
    );
    node.record_event(EventKind::ConflictDecided, text);
    Ok(())
}

async fn write_older_row(
    node: &ConflictsContext,
    one: &UndecidedConflict,
    unless_changed: bool,
) -> anyhow::Result<bool> {
    let row = one.row.as_ref().context("the older row was not kept")?;
    let keys = std::slice::from_ref(&one.key);
    let key = node.postgres.rows.canonical_keys(&one.quoted, keys).await;
    let key = key.with_context(|| format!("{} has another primary key now", one.quoted))?;
    let key = key.into_iter().next().unwrap_or_default();
    Ok(node
        .postgres
        .conflicts
        .write_older_row(one, row, &key, unless_changed)
        .await?)
}

/// Has status name those that a person decides, and their streams stopped.
async fn publish_undecided(node: &ConflictsContext) -> anyhow::Result<()> {
    let asks = node.settings.policy.conflict_resolution == ConflictResolution::Error;
    let waiting = if asks {
        node.postgres.conflicts.undecided().await?
    } else {
        Vec::new()
    };
    let changed = node.conflicts.update_undecided(|known| {
        let changed = *known != waiting;
        *known = waiting;
        changed
    });
    if changed {
        node.cluster.changed.notify_one();
    }
    Ok(())
}

/// `conflict decide`: a person decides.
pub async fn decide_conflict(
    node: &Arc<ConflictsContext>,
    id: i64,
    apply_remote: bool,
) -> anyhow::Result<ActOutcome> {
    let waiting = node.postgres.conflicts.undecided().await?;
    let Some(one) = waiting.iter().find(|one| one.id == id) else {
        bail!("no conflict {id} waits for a decision on this node: pgaa-agent status");
    };
    if apply_remote && !write_older_row(node, one, false).await? {
        bail!("{} is being changed at the moment: try again", one.quoted);
    }
    node.postgres.conflicts.forget_undecided(Some(id)).await?;
    publish_undecided(node).await?;
    let which = if apply_remote {
        "the older row was written again, on all nodes"
    } else {
        "the later row stays, on all nodes"
    };
    let text = format!(
        "conflict {id} is decided, {which}: {}",
        one.describe_rows(&provider_name(node, one))
    );
    node.record_event(EventKind::ConflictDecided, text.clone());
    Ok(ActOutcome::done(text))
}
