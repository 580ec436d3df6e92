//! Repairing rows that an operator has had compared.

use super::{MemberRows, Participants};
use pgaa_core::rows::{QueueReason, QueuedKey, RowResolution, check_rows};
use pgaa_core::verify::{ComparisonFailure, Key, RepairMode, TableReport};
use std::collections::{BTreeMap, BTreeSet};

/// The number of times that rows are checked while they are being written.
const ROUNDS: u32 = 8;

/// Adds each row's resolution to the report, and repairs the rows if requested.
pub async fn explain_and_repair(
    participants: &Participants<'_>,
    left_out: &[String],
    report: &mut TableReport,
    repair_mode: RepairMode,
) {
    if repair_mode == RepairMode::Off || report.different.is_empty() {
        return;
    }
    let treated = if participants.silent().is_empty() {
        explain_and_repair_keys(participants, report, repair_mode).await
    } else {
        Err(ComparisonFailure(left_out.join("; ")))
    };
    if let Err(failure) = treated {
        let text = format!("rows differ and can't be repaired now: {failure}");
        report.problem = Some(text);
    }
}

/// Repairs those of these rows that differ, and returns how many they were. Their table stays queued until it is equal.
pub async fn repair_batch(
    participants: &Participants<'_>,
    table: &str,
    keys: Vec<Key>,
) -> Result<usize, ComparisonFailure> {
    let asked = BTreeMap::from([(table.to_owned(), keys)]);
    let rounds = check_rows(&MemberRows::for_bulk_repair(participants), &asked, true).await;
    participants.node().rows.notify_queued();
    Ok(rounds?.values().map(|round| round.repaired.len()).sum())
}

async fn explain_and_repair_keys(
    participants: &Participants<'_>,
    report: &mut TableReport,
    repair_mode: RepairMode,
) -> Result<(), ComparisonFailure> {
    let node = participants.node();
    let keys: BTreeSet<Key> = report.different.iter().map(|row| row.key.clone()).collect();
    if repair_mode == RepairMode::On && participants.chosen().is_none() {
        // Whatever becomes of this command, the node goes on with them, by the usual rule.
        let queued: Vec<QueuedKey> = keys
            .iter()
            .map(|key| QueuedKey::row(&report.table, key, QueueReason::Verify))
            .collect();
        let stored = node.postgres.rows.enqueue_keys(&queued).await;
        stored.map_err(|error| ComparisonFailure(error.to_string()))?;
        node.rows.notify_queued();
    }
    let mut open = keys;
    let (mut resolutions, mut problems) = (BTreeMap::new(), BTreeMap::new());
    for _ in 0..ROUNDS {
        let asked: Vec<Key> = open.iter().cloned().collect();
        let asked = BTreeMap::from([(report.table.clone(), asked)]);
        let repairs = repair_mode == RepairMode::On;
        let Some(round) = check_rows(
            &MemberRows::for_differing_rows(participants),
            &asked,
            repairs,
        )
        .await?
        .remove(&report.table) else {
            break;
        };
        open.retain(|key| !round.equal.contains(key));
        resolutions.extend(round.resolutions);
        problems = round.problems;
        if open.is_empty() || !repairs {
            break;
        }
    }
    for row in &mut report.different {
        let resolution = resolutions
            .get(&row.key)
            .map(|resolution| describe_resolution(participants, *resolution));
        row.resolution = problems.remove(&row.key).or(resolution);
        row.repaired = !open.contains(&row.key);
    }
    Ok(())
}

fn describe_resolution(participants: &Participants<'_>, resolution: RowResolution) -> String {
    match resolution {
        RowResolution::Equal => "the same everywhere".to_owned(),
        RowResolution::Stays(index, reason) => {
            let names = participants.names();
            let name = names.get(index).map_or("?", String::as_str);
            format!("as on {name}: {reason}")
        }
        RowResolution::Goes(reason) => format!("no row: {reason}"),
    }
}
