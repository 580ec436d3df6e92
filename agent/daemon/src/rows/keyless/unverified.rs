//! Compares the tables of `pgaa.unverified_table` until they are equal, and reports those that differ. Repairs none.

use super::mesh::MemberTable;
use crate::rows::participants::Participants;
use crate::rows::verify;
use crate::state::context::RowsContext;
use anyhow::{anyhow, ensure};
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_core::keyless::compare_keyless;
use pgaa_core::rows::{QueueReason, QueuedKey};
use pgaa_core::time::Mono;
use pgaa_core::timer::LongTimer;
use pgaa_core::verify::ComparisonFailure;
use pgaa_network::peer::KeylessCheckRequest;
use pgaa_postgres::{LARGE_OBJECTS, UnverifiedTable};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Mutex;

/// A table that differs is compared again after this many times the duration of its comparison: somebody may have
/// corrected it by hand.
const REST_FACTOR: u32 = 20;

/// But not sooner than this, unless it is queued again.
const REST_MIN: LongTimer = LongTimer::seconds(15, 3);

/// The last comparison of each table.
#[derive(Default)]
pub struct Schedule(Mutex<BTreeMap<String, LastComparison>>);

struct LastComparison {
    queued_at: SystemTime,
    ended: Mono,
    took: Duration,
    failure: Option<String>,
}

impl LastComparison {
    fn pause_for(&self, table: &UnverifiedTable) -> Duration {
        if self.queued_at == table.queued_at && self.failure.is_none() {
            REST_MIN.get().max(REST_FACTOR * self.took)
        } else {
            self.took
        }
    }
}

impl Schedule {
    /// Fails if the last comparison of any table has.
    pub async fn compare_due(&self, node: &Arc<RowsContext>) -> anyhow::Result<()> {
        let (mut last, tables) = (self.0.lock().await, publish_list(node).await?);
        last.retain(|name, _| tables.iter().any(|table| table.name == *name));
        for table in tables {
            let began = node.clocks.mono();
            if last
                .get(&table.name)
                .is_some_and(|last| began.since(last.ended) < last.pause_for(&table))
            {
                continue;
            }
            let failure = check_table(node, &table)
                .await
                .err()
                .map(|error| format!("{}: {error:#}", table.name));
            let ended = node.clocks.mono();
            last.insert(
                table.name,
                LastComparison {
                    queued_at: table.queued_at,
                    ended,
                    took: ended.since(began),
                    failure,
                },
            );
        }
        last.values()
            .find_map(|last| last.failure.as_ref())
            .map_or(Ok(()), |why| Err(anyhow!("{why}")))
    }
}

async fn check_table(node: &Arc<RowsContext>, table: &UnverifiedTable) -> anyhow::Result<()> {
    let (participants, left_out) = Participants::gather(node);
    ensure!(
        participants.silent().is_empty() && participants.nodes().contains(&node.id()),
        "{}",
        left_out.join("; ")
    );
    let compared = if node.postgres.rows.is_keyless(&table.name).await? {
        let counted = compare_keyless(&MemberTable::new(&participants, &table.name, false)).await;
        counted.map(|found| {
            (
                !found.different.is_empty(),
                found.cut_short || !found.undecided.is_empty(),
            )
        })
    } else if table.needs_choice {
        let verdict = verify::only_compare(&participants, &table.name).await;
        verdict.map(|found| {
            (
                !found.different.is_empty(),
                found.cut_short || !found.undecided.is_empty(),
            )
        })
    } else {
        // It has got a key since, so the row check can decide.
        node.postgres
            .rows
            .enqueue_keys(&[QueuedKey::whole_table(&table.name, QueueReason::Verify)])
            .await?;
        node.rows.notify_queued();
        Ok((false, false))
    };
    let (differs, open) = compared.map_err(|failure| anyhow!("{failure}"))?;
    if differs {
        return announce_result(&participants, &table.name, true)
            .await
            .map_err(|failure| anyhow!("{failure}"));
    }
    ensure!(!open, "its rows change too fast to be compared");
    // The others may rest for long after a slow comparison, and report the table meanwhile.
    if node.postgres.rows.clear_unverified(table).await? {
        let told = announce_result(&participants, &table.name, false).await;
        told.map_err(|failure| anyhow!("{failure}"))?;
    }
    Ok(())
}

/// Tells all members that a table differs, or that those which believe so should compare it again.
pub async fn announce_result(
    participants: &Participants<'_>,
    name: &str,
    differs: bool,
) -> Result<(), ComparisonFailure> {
    let table = MemberTable::new(participants, name, true);
    for node in 0..participants.nodes().len() {
        table
            .call_member(node, KeylessCheckRequest::Differs(differs))
            .await?;
    }
    Ok(())
}

/// Adds a table to the list.
pub async fn queue_table(node: &RowsContext, table: &str) -> anyhow::Result<()> {
    node.postgres.rows.mark_unverified(table, false).await?;
    publish_list(node).await.map(drop)
}

/// Reads the list, and shows it in `status`.
pub async fn publish_list(node: &RowsContext) -> anyhow::Result<Vec<UnverifiedTable>> {
    let tables = node.postgres.rows.unverified_tables().await?;
    let names = |differs| -> BTreeSet<String> {
        tables
            .iter()
            .filter(|table| table.differs == differs)
            .map(|table| table.name.clone())
            .collect()
    };
    let (diverged, unverified) = (names(true), names(false));
    let changed = node.rows.update_view(|view| {
        let changed = (&view.diverged, &view.unverified) != (&diverged, &unverified);
        (view.diverged, view.unverified) = (diverged, unverified);
        changed
    });
    if changed {
        node.cluster.changed.notify_one();
    }
    Ok(tables)
}

/// Tables that differ, and work that fails.
pub fn keyless_findings(node: &RowsContext) -> Vec<Finding> {
    let view = node.rows.view();
    let diverged = view.diverged.iter().map(|table| Finding {
        severity: Health::Degraded,
        code: FindingCode::TableDiverged.into(),
        text: format!("{table} has different rows on the nodes. See them with pgaa-agent verify, and choose the node that is right"),
        command: match table.as_str() {
            LARGE_OBJECTS => verify::SEND_LARGE_OBJECTS.to_owned(),
            _ => format!("pgaa-agent verify --repair --from NODE {}", shlex::try_quote(table).unwrap_or_default()),
        },
        subject: Subject::default(),
    });
    diverged.collect()
}
