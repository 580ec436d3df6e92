//! Many incidents of one table and kind: one line shows them, and one command decides them.

use super::commands::prepare_decision;
use crate::state::context::RowsContext;
use anyhow::{bail, ensure};
use pgaa_base::events::EventKind;
use pgaa_core::rows::RowValues;
use pgaa_network::control::{ActOutcome, Decision, IncidentGroup};
use pgaa_postgres::{IncidentCount, Remedy};

/// A larger group is one line.
pub(super) const LISTED_SINGLY_MAX: i64 = 10;

/// The kinds that have lost a version which can be written back.
const RESTORABLE: [&str; 4] = ["removed", "undone", "late_insert", "late_update"];

pub(super) fn group_summary(group: &IncidentCount) -> String {
    let IncidentCount {
        table,
        kind,
        count,
        first,
    } = group;
    let example = first.first().copied().unwrap_or_default();
    let verbs = if kind == "removed" {
        "accept|merge"
    } else {
        "accept"
    };
    let table_argument = shlex::try_quote(table).unwrap_or_default();
    format!(
        "{count} incidents of the kind {kind} in {table}, such as {example}. \
         To decide them all: pgaa-agent conflict {verbs} --all --table {table_argument} --kind {kind}"
    )
}

/// An incident that fails stays open, and keeps no other from being decided.
pub(super) async fn decide_group(
    node: &RowsContext,
    decision: Decision,
    group: &IncidentGroup,
) -> anyhow::Result<ActOutcome> {
    prepare_decision(node).await?;
    let (rows, unchanged) = (&node.postgres.rows, RowValues::new());
    let (kinds, remedy, word): (Option<&[&str]>, _, _) = match decision {
        Decision::Accept => (None, None, "accepted"),
        Decision::Restore => (
            Some(&RESTORABLE),
            Some(Remedy::Restore(&unchanged)),
            "restored",
        ),
        Decision::Merge => (Some(&["removed"]), Some(Remedy::Merge), "merged"),
    };
    let ids = rows
        .incident_ids(group.table.as_deref(), group.kind.as_deref(), kinds)
        .await?;
    ensure!(
        !ids.is_empty(),
        "no such incident can be {word}: pgaa-agent conflict show"
    );
    let failed = match remedy {
        Some(remedy) => rows.remedy_incidents(&ids, remedy).await?,
        None => rows
            .close_incidents(Some(&ids), word)
            .await
            .map(|_| Vec::new())?,
    };
    let text = format!("incidents {word}: {}", ids.len() - failed.len());
    if failed.len() < ids.len() {
        node.record_event(EventKind::IncidentDecided, text.clone());
        super::refresh_summary(node).await?;
    }
    if let Some((id, error)) = failed.first() {
        bail!(
            "{text}. {} stay undecided, such as {id}: {error:#}. See pgaa-agent conflict show {id}",
            failed.len()
        );
    }
    Ok(ActOutcome::done(text))
}
