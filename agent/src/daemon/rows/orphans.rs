//! Looks through tables on all members for rows that refer to nothing, for an operator: by ranges of
//! the primary key, with rests between them. What is found is looked at again behind a fence.
//! Nothing is done about it: only people know which is right.

use super::participants::Participants;
use super::survey;
use crate::events::EventKind;
use crate::peer::{CompareAnswer, TableCompareRequest};
use futures_util::future::{join_all, try_join_all};
use pgaa_core::verify::{
    ComparisonFailure, Key, Orphans, OrphansFound, OrphansReport, RANGE_ROWS, Range, rest_after,
};
use std::collections::BTreeSet;
use tokio::time::sleep;

/// Keys that are looked at again by one call.
const BATCH: usize = 500;

/// Looks through these tables; with `eager` there are no rests.
pub async fn look(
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
        for group in survey::groups(participants.node(), &open, |table| table).await {
            let found = join_all(
                group
                    .iter()
                    .map(|table| in_table(participants, table, eager)),
            );
            for (found, table) in found.await.into_iter().zip(group) {
                match found {
                    Ok(found) => report.found.extend(found.told(participants.nodes().len())),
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
        participants.node().event(EventKind::Orphans, text);
    }
    report
}

async fn in_table(
    participants: &Participants<'_>,
    table: &str,
    eager: bool,
) -> Result<OrphansFound, ComparisonFailure> {
    let mut found = OrphansFound::default();
    let mut range = Range::default();
    loop {
        let began = participants.node().clocks.mono();
        range.upto = bound(participants, table, &range).await?;
        let asked = participants.nodes().into_iter().map(|of| {
            let ask = TableCompareRequest::Orphans(range.clone());
            ask_one(participants, of, table, ask)
        });
        for (place, told) in try_join_all(asked).await?.into_iter().enumerate() {
            found.take(place, told);
        }
        let Some(upto) = range.upto.take() else {
            break;
        };
        range.after = Some(upto);
        let worked = participants.node().clocks.mono().since(began);
        if !eager {
            sleep(rest_after(worked, super::pressure::of_processors())).await;
        }
    }
    if found.is_empty() {
        return Ok(found);
    }
    participants.fence().await?;
    let mut again = OrphansFound::default();
    for (place, of) in participants.nodes().into_iter().enumerate() {
        let keys: Vec<Key> = found.keys(place).into_iter().collect();
        for batch in keys.chunks(BATCH) {
            let ask = TableCompareRequest::OrphansAmong(batch.to_vec());
            let confirmed = ask_one(participants, of, table, ask).await?;
            for orphans in confirmed.iter().filter(|_| of == participants.me()) {
                let recorded = participants
                    .node()
                    .postgres
                    .rows
                    .record_orphans(orphans)
                    .await;
                recorded.map_err(|error| ComparisonFailure(error.to_string()))?;
            }
            again.take(place, confirmed);
        }
    }
    Ok(found.still(&again))
}

async fn bound(
    participants: &Participants<'_>,
    table: &str,
    range: &Range,
) -> Result<Option<Key>, ComparisonFailure> {
    let me = participants.me();
    let ask = TableCompareRequest::Bound(range.clone(), RANGE_ROWS);
    let CompareAnswer::Bound(bound) = participants.compare(me, table, ask).await? else {
        return Err(participants.unfit(me));
    };
    Ok(bound)
}

async fn ask_one(
    participants: &Participants<'_>,
    of: pgaa_core::ids::NodeId,
    table: &str,
    ask: TableCompareRequest,
) -> Result<Vec<Orphans>, ComparisonFailure> {
    let CompareAnswer::Orphans(found) = participants.compare(of, table, ask).await? else {
        return Err(participants.unfit(of));
    };
    Ok(found)
}
