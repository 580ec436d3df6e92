//! Sees to each transaction that stops an apply worker, once each time it has failed.
//!
//! Must not know how a transaction is left behind; `pgaa_core::conflicts::way` decides whether it is.

use super::past::go_past;
use super::transaction::{Edge, edge, read};
use crate::daemon::node::Node;
use crate::daemon::schema::order::members_ahead;
use crate::events::Severity;
use pgaa_core::conflicts::Commit;
use pgaa_core::conflicts::stuck::{Stuck, StuckEdges, Unsettled};
use pgaa_core::conflicts::way::{EARLIER_MISSING, StuckRemedy, StuckTransaction, way};
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::schema::order::ChangeOrder;
use pgaa_core::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// For as long as the agent runs.
pub async fn run(node: Arc<Node>) {
    let mut stuck = node.stuck.subscribe();
    let mut tried: BTreeMap<(u32, Lsn), Tries> = BTreeMap::new();
    let mut told: BTreeSet<(u32, Lsn)> = BTreeSet::new();
    let mut rows: BTreeMap<u32, Row> = BTreeMap::new();
    loop {
        let edges = all(&mut stuck);
        let is_stuck = |subscription| edges.iter().any(|(number, _)| *number == subscription);
        tried.retain(|(subscription, _), _| is_stuck(*subscription));
        told.retain(|(subscription, _)| is_stuck(*subscription));
        for (subscription, edge) in edges {
            let Some((provider, commit)) = edge.provider.zip(edge.failure.commit) else {
                continue;
            };
            let tries = tried.entry((subscription, commit.lsn)).or_default();
            if !tries.is_due(edge.times) {
                continue;
            }
            crate::failpoint::reached("transaction_failed").await;
            if !is_stuck_at(&node, subscription, commit) {
                // Somebody has skipped it by hand meanwhile.
                continue;
            }
            let now = node.clocks.mono();
            let row = rows.entry(subscription).or_default();
            let unsettled = match settle(&node, (provider, commit), &edge, row.later(now)).await {
                Ok(None) => {
                    row.note(now);
                    let passed = |stuck: &mut StuckEdges| stuck.passed(subscription, commit.lsn);
                    node.stuck.send_modify(passed);
                    continue;
                }
                Ok(Some(unsettled)) => unsettled,
                Err(error) => Unsettled {
                    why: format!("{error:#}"),
                    by_hand: true,
                    diverged: edge.diverged(),
                },
            };
            if !edge.waits_for_lock() && told.insert((subscription, commit.lsn)) {
                tell_stuck(&node, &edge);
            }
            node.stuck.send_if_modified(|stuck| {
                stuck.note_unsettled(subscription, unsettled);
                false
            });
        }
        if stuck.changed().await.is_err() {
            return;
        }
    }
}

/// How often it was tried to go past a transaction, and how often that had failed to be applied then.
#[derive(Debug, Default)]
struct Tries {
    count: u32,
    at_failure: u32,
}

/// Transactions of one edge that were skipped one after the other: after a schema change, all that were written
/// before it arrived there. Ever more are skipped at once, so that the stream catches up.
#[derive(Debug, Default)]
struct Row {
    length: u32,
    last: Option<Mono>,
}

/// Transactions that are skipped at longer intervals have nothing to do with one another.
const ROW_PAUSE: Duration = Duration::from_secs(5);

impl Row {
    /// In how many bytes of WAL behind the next one others are skipped as well.
    fn later(&mut self, now: Mono) -> u64 {
        if self.last.is_none_or(|last| now.since(last) > ROW_PAUSE) {
            self.length = 0;
        }
        match self.length {
            0 => 0,
            length => 64 << (10 + 2 * length.min(5)),
        }
    }

    fn note(&mut self, now: Mono) {
        self.last = Some(now);
        self.length += 1;
    }
}

impl Tries {
    /// After some tries it is one for ever more failures: to read a large transaction is work for both servers.
    fn is_due(&mut self, failures: u32) -> bool {
        let wait = match self.count {
            0..4 => 1,
            count => 1 << count.min(9).saturating_sub(3),
        };
        let due = failures >= self.at_failure + wait;
        if due {
            (self.count, self.at_failure) = (self.count + 1, failures);
        }
        due
    }
}

fn all(stuck: &mut watch::Receiver<StuckEdges>) -> Vec<(u32, Stuck)> {
    let edges = stuck.borrow_and_update();
    let all = edges.iter().map(|(number, edge)| (number, edge.clone()));
    all.collect()
}

fn is_stuck_at(node: &Node, subscription: u32, commit: Commit) -> bool {
    let stuck = node.stuck.borrow();
    let mut edges = stuck.iter();
    edges.any(|(number, stuck)| {
        number == subscription && stuck.failure.commit.map(|at| at.lsn) == Some(commit.lsn)
    })
}

/// May the transaction need a schema change that is still to come here? Its node's own ones come in the same stream:
/// those before it were run, and those behind it wait for it.
async fn needs_schema_change(node: &Node, edge: &Edge) -> bool {
    let asked = async { node.postgres.lacks_changes_of_others(&edge.source).await };
    let own = node.last_facts().map_or(0, |facts| facts.schema_changes);
    !members_ahead(node, own).is_empty() && asked.await.unwrap_or(true)
}

/// Why the stream doesn't continue behind a transaction; `None` where it does.
fn why_not(obstacle: &StuckTransaction<'_>) -> Option<Unsettled> {
    let remedy = way(obstacle);
    Some(Unsettled {
        why: remedy.why_not()?.to_owned(),
        by_hand: !obstacle.changes_schema,
        diverged: match remedy {
            StuckRemedy::Resynchronise(diverged) => Some(diverged),
            StuckRemedy::TryAgain(_) | StuckRemedy::GoPast | StuckRemedy::AskPerson(_) => None,
        },
    })
}

/// Goes past the transaction, or returns why not.
async fn settle(
    node: &Arc<Node>,
    (provider, commit): (NodeId, Commit),
    stuck: &Stuck,
    later: u64,
) -> anyhow::Result<Option<Unsettled>> {
    let edge = edge(node, provider)?;
    let mut obstacle = StuckTransaction {
        sqlstate: &stuck.failure.sqlstate,
        times: stuck.times,
        policy: node.settings.policy.conflict_resolution,
        schema_behind: needs_schema_change(node, &edge).await,
        index_unfinished: node.postgres.has_unfinished_index().await?,
        changes_schema: false,
        order: None,
        changes_rows: false,
    };
    if let Some(unsettled) = why_not(&obstacle) {
        return Ok(Some(unsettled));
    }
    if stuck.failure.sqlstate == EARLIER_MISSING {
        node.postgres.run_missed_changes(&edge.source).await?;
        if stuck.times == 1 {
            node.postgres.kick(&edge.subscription).await?;
        }
        obstacle.changes_schema = true;
        return Ok(why_not(&obstacle));
    }
    let contents = read(node, (&edge, commit), later, |_| Ok(())).await?;
    obstacle.order = node.postgres.order_of(&contents.changes.schema).await?;
    // Only rows are left of a transaction whose statements a third node has passed on.
    obstacle.changes_schema =
        contents.changes.of_the_mesh || obstacle.order > Some(ChangeOrder::Repeated);
    obstacle.changes_rows = !contents.changes.tables.is_empty();
    if let Some(unsettled) = why_not(&obstacle) {
        return Ok(Some(unsettled));
    }
    let queued = go_past(node, (&edge, commit), contents).await?;
    let text = format!(
        "transaction {} of {} (commit {}) can't be applied here: {}; {queued}",
        commit.xid,
        edge.provider,
        commit.lsn,
        stuck.reason()
    );
    node.event(Severity::Warning, "transaction_skipped", text);
    Ok(None)
}

fn tell_stuck(node: &Node, stuck: &Stuck) {
    let text = format!(
        "changes of another node can't be applied: {}; for the transaction and what helps see pgaa-agent \
         status",
        stuck.failure.message
    );
    node.event(Severity::Critical, "apply_stuck", text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ever_more_transactions_are_skipped_at_once_while_they_fail_in_a_row() {
        let mut row = Row::default();
        let sizes: Vec<u64> = (0..7)
            .map(|number| {
                let now = Mono(number * 300);
                let later = row.later(now);
                row.note(now);
                later >> 10
            })
            .collect();
        assert_eq!(sizes, [0, 256, 1024, 4096, 16_384, 65_536, 65_536]);
        assert_eq!(row.later(Mono(60_000)), 0);
    }

    #[test]
    fn a_transaction_that_stays_is_tried_ever_more_rarely() {
        let mut tries = Tries::default();
        let due: Vec<u32> = (1..=40)
            .filter(|failures| tries.is_due(*failures))
            .collect();
        assert_eq!(due, [1, 2, 3, 4, 6, 10, 18, 34]);
        // An agent that was away reads of many failures at once.
        assert!(Tries::default().is_due(1_000));
    }
}
