//! `conflict show`, `restore`, `merge` and `accept`.

use super::groups;
use crate::state::context::RowsContext;
use anyhow::{Context, ensure};
use pgaa_base::events::EventKind;
use pgaa_core::rows::RowValues;
use pgaa_network::control::{ActOutcome, IncidentAct};
use pgaa_postgres::{Incident, Remedy, WithdrawnChange};
use serde_json::json;

/// Incidents in one list.
const LISTED_MAX: i64 = 200;

/// Bytes of an incident's rows that fit into an answer, as text and as JSON.
const SHOWN_BYTES_MAX: usize = 1 << 20;

/// Shows or decides incidents.
pub async fn perform_act(node: &RowsContext, act: IncidentAct) -> anyhow::Result<ActOutcome> {
    let text = match act {
        IncidentAct::Show(None) => return list_incidents(node).await,
        IncidentAct::Show(Some(id)) => {
            return show_incident(node, &find_incident(node, id).await?).await;
        }
        IncidentAct::Accept(id) => accept_incidents(node, id).await?,
        IncidentAct::Restore(id, changes) => {
            restore_incident(node, &find_incident(node, id).await?, &changes).await?
        }
        IncidentAct::Merge(id) => merge_incident(node, &find_incident(node, id).await?).await?,
        IncidentAct::DecideAll(decision, group) => {
            return groups::decide_group(node, decision, &group).await;
        }
    };
    node.record_event(EventKind::IncidentDecided, text.clone());
    super::refresh_summary(node).await?;
    Ok(ActOutcome::done(text))
}

async fn find_incident(node: &RowsContext, id: i64) -> anyhow::Result<Incident> {
    let found = node
        .postgres
        .rows
        .open_incidents(Some(id), None, 1)
        .await?
        .pop();
    found.with_context(|| format!("there is no undecided incident {id}: pgaa-agent conflict show"))
}

/// Fails unless this node is ready. Publishes the node's incidents, because they must reach the others before the decision.
pub(super) async fn prepare_decision(node: &RowsContext) -> anyhow::Result<()> {
    ensure!(
        super::is_member(node),
        "this node is not ready: decide on another one"
    );
    Ok(node.postgres.rows.publish_incidents().await?)
}

fn incident_summary(incident: &Incident) -> String {
    let Incident {
        id,
        table,
        other_table,
        ..
    } = incident;
    let (key, other) = (
        incident.key.join(", "),
        incident.other_key.clone().unwrap_or_default().join(", "),
    );
    let reason = incident.reason.as_deref().unwrap_or_default();
    let what = match incident.kind.as_str() {
        "removed" if incident.other_key.is_none() => {
            "lost a row: a newer one has its unique value".to_owned()
        }
        "counter" => format!(
            "was repaired, and may lack increments: {reason}; check it, and correct it with SQL"
        ),
        "restored" => "lacked rows on some nodes, which have got them back because no delete of them is known. pgaa.repairs on those \
                       nodes lists them with the rule 'deletes unknown'; delete any that should be gone".to_owned(),
        "conflict" => "has lost writes: nodes that could not ask each other have written the same rows, and the later writes won".to_owned(),
        "removed" => format!("was removed: ({other}) has its unique value"),
        "undone" => format!("lost an update: ({other}) has the unique value"),
        "orphan" => format!("refers to a row of {other_table} that doesn't exist"),
        "split" => format!("and {other_table} ({other}) were one row"),
        "late" => {
            "missed a late commit of a former home: pgaa-agent conflict list shows both versions"
                .to_owned()
        }
        "withdrawn" => format!("is part of a former home's commit that was withdrawn: {reason}"),
        "merged" => {
            format!("has broken {reason} since concurrent changes were merged; correct it with SQL")
        }
        "unreadable" => format!(
            "has a row that could not be sent ({reason}); correct or delete it on the node that has it"
        ),
        "late_doubt" => format!("was changed during a schema change or a TRUNCATE; check it: {reason}"),
        "late_insert" | "late_update" | "late_delete" => {
            format!("missed a {}: {reason}", incident.kind.replace('_', " "))
        }
        unknown => unknown.to_owned(),
    };
    if incident.key.is_empty() {
        format!("{id}  {table} {what}")
    } else {
        format!("{id}  {table} ({key}) {what}")
    }
}

fn is_restorable(incident: &Incident) -> bool {
    incident.lost_row.is_some()
        && !matches!(
            incident.kind.as_str(),
            "late_delete" | "late_doubt" | "counter"
        )
}

async fn list_incidents(node: &RowsContext) -> anyhow::Result<ActOutcome> {
    let open = node
        .postgres
        .rows
        .open_incidents(None, None, LISTED_MAX)
        .await?;
    let all = node.postgres.rows.incident_groups().await?;
    let (large, small): (Vec<_>, Vec<_>) = all
        .iter()
        .partition(|group| group.count > groups::LISTED_SINGLY_MAX);
    let mut lines: Vec<String> = large.into_iter().map(groups::group_summary).collect();
    for id in small
        .iter()
        .flat_map(|group| &group.first)
        .take(usize::try_from(LISTED_MAX)?)
    {
        let found = match open.iter().find(|incident| incident.id == *id) {
            Some(incident) => vec![incident.clone()],
            None => {
                node.postgres
                    .rows
                    .open_incidents(Some(*id), None, 1)
                    .await?
            }
        };
        lines.extend(found.iter().map(incident_summary));
    }
    if small.iter().map(|group| group.count).sum::<i64>() > LISTED_MAX {
        lines.push(
            "These are the oldest. All of them: select * from pgaa.open_incidents()".to_owned(),
        );
    }
    lines.push(if open.is_empty() {
        "no incident waits for a decision".to_owned()
    } else {
        "For the rows and the choices: pgaa-agent conflict show INCIDENT".to_owned()
    });
    Ok(ActOutcome::done(lines.join("\n")).with_json(json!({ "incidents": open, "groups": all })))
}

async fn other_row(node: &RowsContext, incident: &Incident) -> anyhow::Result<Option<RowValues>> {
    match &incident.other_key {
        Some(key) => {
            node.postgres
                .rows
                .current_row(&incident.other_table, key)
                .await
        }
        None => Ok(None),
    }
}

fn describe_change(change: &WithdrawnChange) -> String {
    let table = &change.table;
    match (&change.old_row, &change.new_row) {
        (None, Some(new)) => format!("  insert into {table} {}", json!(new)),
        (Some(old), Some(new)) => format!("  update {table} {} to {}", json!(old), json!(new)),
        (Some(old), None) => format!("  delete from {table} {}", json!(old)),
        (None, None) => format!("  truncate {table}"),
    }
}

/// What the withdrawal of a commit has not taken back.
fn describe_surviving_changes(incident: &Incident) -> Vec<String> {
    let mut lines = Vec::new();
    if !incident.large_objects.is_empty() {
        lines
            .push("\nIts changes of these large objects stay (at most 100 are listed):".to_owned());
        lines.extend(incident.large_objects.iter().map(|it| format!("  {it}")));
    }
    if !incident.later_rows.is_empty() {
        lines.push(
            "\nLater commits of that home stay, and may have read its rows. Check the rows that they wrote (at most 1000 are listed):"
                .to_owned(),
        );
        let describe =
            |(table, key): &(String, Vec<String>)| format!("  {table} ({})", key.join(", "));
        lines.extend(incident.later_rows.iter().map(describe));
    }
    lines
}

async fn show_incident(node: &RowsContext, incident: &Incident) -> anyhow::Result<ActOutcome> {
    let row = if incident.key.is_empty() {
        None
    } else {
        node.postgres
            .rows
            .current_row(&incident.table, &incident.key)
            .await?
    };
    let other = other_row(node, incident).await?;
    let (id, mut lines) = (incident.id, vec![incident_summary(incident)]);
    for (title, values) in [
        ("The version that lost", &incident.lost_row),
        ("The row now", &row),
        ("The other row now", &other),
    ] {
        if let Some(values) = values {
            lines.push(format!("\n{title}:"));
            lines.extend(
                values
                    .iter()
                    .map(|(column, value)| format!("  {column} = {}", json!(value))),
            );
        }
    }
    if !incident.lost_rows.is_empty() {
        lines.push("\nThe first versions that lost:".to_owned());
        lines.extend(
            incident
                .lost_rows
                .iter()
                .map(|row| format!("  {}", json!(row))),
        );
        lines.push(
            "pgaa.conflict_history has all of them, each beside the version that won.".to_owned(),
        );
    }
    if !incident.changes.is_empty() {
        lines.push(
            "\nNo node has these changes. Repeat them in the application if they are wanted:"
                .to_owned(),
        );
        lines.extend(incident.changes.iter().map(describe_change));
    }
    lines.extend(describe_surviving_changes(incident));
    lines.push(format!(
        "\nTo leave the rows as they are: pgaa-agent conflict accept {id}"
    ));
    if is_restorable(incident) {
        lines.push(format!(
            "To write the lost version back: pgaa-agent conflict restore {id} --value COLUMN=TEXT"
        ));
    }
    if incident.kind == "removed" && incident.other_key.is_some() {
        lines.push(format!(
            "If both rows mean the same thing: pgaa-agent conflict merge {id}"
        ));
    }
    let text = lines.join("\n");
    ensure!(
        text.len() <= SHOWN_BYTES_MAX,
        "the rows are too large to show here: select * from {} = {id}",
        match incident.changes.is_empty() {
            true => "pgaa.open_incidents() where id",
            false => "pgaa.withdrawn_change where place > 0 and incident",
        }
    );
    Ok(ActOutcome::done(text)
        .with_json(json!({ "incident": incident, "row": row, "other_row": other })))
}

async fn accept_incidents(node: &RowsContext, id: Option<i64>) -> anyhow::Result<String> {
    prepare_decision(node).await?;
    if let Some(id) = id {
        find_incident(node, id).await?;
    }
    let count = node
        .postgres
        .rows
        .close_incidents(id.as_ref().map(std::slice::from_ref), "accepted")
        .await?;
    Ok(format!(
        "incidents accepted: {count}. They stay on record in pgaa.incident"
    ))
}

async fn restore_incident(
    node: &RowsContext,
    incident: &Incident,
    changes: &RowValues,
) -> anyhow::Result<String> {
    let id = incident.id;
    prepare_decision(node).await?;
    ensure!(
        is_restorable(incident),
        "incident {id} has lost no row: correct the rows with SQL, or accept it"
    );
    let exists = node
        .postgres
        .rows
        .current_row(&incident.table, &incident.key)
        .await?
        .is_some();
    ensure!(
        exists || matches!(incident.kind.as_str(), "removed" | "late_insert"),
        "the row was deleted since: insert it with SQL, or accept incident {id}"
    );
    let restored = node
        .postgres
        .rows
        .remedy_incident(id, Remedy::Restore(changes))
        .await;
    restored.context(
        "nothing was changed. If the value is still taken, give another with --value COLUMN=TEXT",
    )?;
    Ok(format!("the lost version of incident {id} is restored"))
}

async fn merge_incident(node: &RowsContext, incident: &Incident) -> anyhow::Result<String> {
    let id = incident.id;
    prepare_decision(node).await?;
    ensure!(
        incident.kind == "removed",
        "only a removed row can be merged: pgaa-agent conflict show {id}"
    );
    ensure!(
        other_row(node, incident).await?.is_some(),
        "the other row doesn't exist: pgaa-agent conflict restore {id}"
    );
    let merged = node.postgres.rows.remedy_incident(id, Remedy::Merge).await;
    merged
        .context("nothing was changed. Correct the rows that the error names, and merge again")?;
    Ok(format!(
        "the rows that referred to the removed row of incident {id} refer to the other one now"
    ))
}
