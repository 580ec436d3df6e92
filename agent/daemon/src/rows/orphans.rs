//! Searches all members' tables for orphans, for an operator: by ranges of the primary key, with rests between them.
//! Orphans are checked again after a fence. Nothing is done about it: only people know which is right.

use super::participants::Participants;
use super::survey;
use futures_util::future::{join_all, try_join_all};
use pgaa_base::events::EventKind;
use pgaa_core::ids::NodeId;
use pgaa_core::verify::{
    ComparisonFailure, Key, Orphans, OrphansFound, OrphansReport, RANGE_ROWS, Range, throttle_pause,
};
use pgaa_network::peer::{CompareAnswer, TableCompareRequest};
use std::collections::BTreeSet;
use tokio::time::sleep;

/// The number of keys that one call checks again.
const BATCH: usize = 500;

/// Searches these tables; with `eager` there are no pauses.
pub async fn find_orphans(
    participants: &Participants<'_>,
    tables: &[String],
    eager: bool,
) -> OrphansReport {
    let mut report = OrphansReport::default();
    let referring = participants.node().postgres.rows.referring_tables().await;
    let referring = referring.unwrap_or_else(|error| {
        report.left_out.push(format!("all tables: {error}"));
        BTreeSet::new()
    });
    let mut tables = tables.to_vec();
    tables.retain(|table| referring.contains(table));
    for batch in tables.chunks(survey::BATCH) {
        let open = survey::may_have_orphans(participants, batch).await;
        for group in survey::split_into_groups(participants.node(), &open, |table| table).await {
            let nodes = participants.nodes();
            let found = join_all(
                group
                    .iter()
                    .map(|table| in_table(participants, &nodes, table, eager)),
            );
            for (found, table) in found.await.into_iter().zip(group) {
                match found {
                    Ok(found) => report
                        .found
                        .extend(found.to_report(participants.nodes().len())),
                    Err(failure) => report.left_out.push(format!("{table}: {failure}")),
                }
            }
        }
    }
    let keys = report.found.len();
    if keys > 0 {
        let text = format!(
            "a comparison of all nodes found rows that violate {keys} foreign keys: pgaa-agent verify"
        );
        participants.node().record_event(EventKind::Orphans, text);
    }
    report
}

/// Searches one table on these nodes, and records this node's orphans as incidents.
pub(super) async fn in_table(
    participants: &Participants<'_>,
    nodes: &[NodeId],
    table: &str,
    eager: bool,
) -> Result<OrphansFound, ComparisonFailure> {
    let mut found = OrphansFound::default();
    let mut range = Range::default();
    loop {
        let began = participants.node().clocks.mono();
        range.upto = range_bound(participants, table, &range).await?;
        let calls = nodes.iter().copied().map(|of| {
            let request = TableCompareRequest::Orphans(range.clone());
            request_one(participants, of, table, request)
        });
        for (index, reported) in try_join_all(calls).await?.into_iter().enumerate() {
            found.take(index, reported);
        }
        let Some(upto) = range.upto.take() else {
            break;
        };
        range.after = Some(upto);
        let worked = participants.node().clocks.mono().since(began);
        if !eager {
            sleep(throttle_pause(worked, super::pressure::of_processors())).await;
        }
    }
    if found.is_empty() {
        return Ok(found);
    }
    participants.fence().await?;
    let mut again = OrphansFound::default();
    for (index, of) in nodes.iter().copied().enumerate() {
        let keys: Vec<Key> = found.keys_to_recheck(index).into_iter().collect();
        for batch in keys.chunks(BATCH) {
            let request = TableCompareRequest::OrphansAmong(batch.to_vec());
            let confirmed = request_one(participants, of, table, request).await?;
            for orphans in confirmed.iter().filter(|_| of == participants.me()) {
                let recorded = participants
                    .node()
                    .postgres
                    .rows
                    .record_orphans(orphans)
                    .await;
                recorded.map_err(|error| ComparisonFailure(error.to_string()))?;
            }
            again.take(index, confirmed);
        }
    }
    Ok(found.confirmed_by(&again))
}

async fn range_bound(
    participants: &Participants<'_>,
    table: &str,
    range: &Range,
) -> Result<Option<Key>, ComparisonFailure> {
    let has_key = participants.node().postgres.rows.has_key(table).await;
    if !has_key.map_err(|error| ComparisonFailure(error.to_string()))? {
        return Ok(None);
    }
    let me = participants.me();
    let request = TableCompareRequest::Bound(range.clone(), RANGE_ROWS);
    let CompareAnswer::Bound(bound) = participants.compare(me, table, request).await? else {
        return Err(participants.unexpected_answer(me));
    };
    Ok(bound)
}

async fn request_one(
    participants: &Participants<'_>,
    of: NodeId,
    table: &str,
    request: TableCompareRequest,
) -> Result<Vec<Orphans>, ComparisonFailure> {
    let CompareAnswer::Orphans(found) = participants.compare(of, table, request).await? else {
        return Err(participants.unexpected_answer(of));
    };
    Ok(found)
}
