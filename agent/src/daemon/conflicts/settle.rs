//! Sees to each transaction that stops an apply worker, once each time it has failed.
//!
//! Must not know how a transaction is left behind; `pgaa_core::conflicts::way` decides whether it is.

use super::bypass::bypass;
use super::transaction::{Stretch, read};
use crate::daemon::local::providers::edge;
use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::ConflictsContext;
use crate::events::EventKind;
use anyhow::Result;
use futures_util::future::join_all;
use pgaa_core::conflicts::Commit;
use pgaa_core::conflicts::stuck::{Stuck, StuckEdges, Unsettled};
use pgaa_core::conflicts::way::{EARLIER_MISSING, StuckRemedy, StuckTransaction, way};
use pgaa_core::ids::{Lsn, NodeId};
use pgaa_core::rows::Replay;
use pgaa_core::schema::order::ChangeOrder;
use pgaa_core::time::Mono;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Late transactions are skipped together, in so many bytes of WAL at most.
const LATE_BYTES_MAX: u64 = 64 << 20;

/// For as long as the agent runs.
pub async fn run(node: Arc<ConflictsContext>) {
    let mut stuck = node.conflicts.watch_stuck();
    let mut streams: BTreeMap<u32, StoppedStream> = BTreeMap::new();
    loop {
        let edges = all(&mut stuck);
        for subscription in edges.keys() {
            streams.entry(*subscription).or_default();
        }
        // A schema change stops the streams of all other nodes at once.
        let turns = streams
            .iter_mut()
            .map(|(number, stream)| stream.turn(&node, *number, edges.get(number)));
        join_all(turns).await;
        if stuck.changed().await.is_err() {
            return;
        }
    }
}

/// What was done about the transactions that have stopped one stream.
#[derive(Debug, Default)]
struct StoppedStream {
    tries: SkipAttempts,
    row: SkipStreak,
}

impl StoppedStream {
    async fn turn(
        &mut self,
        node: &Arc<ConflictsContext>,
        subscription: u32,
        stuck: Option<&Stuck>,
    ) {
        let at = stuck.and_then(|stuck| Some((stuck, stuck.provider?, stuck.failure.commit?)));
        let Some((stuck, provider, commit)) = at else {
            self.tries = SkipAttempts::default();
            return;
        };
        if self.tries.commit != commit.lsn {
            self.tries = SkipAttempts {
                commit: commit.lsn,
                ..SkipAttempts::default()
            };
        }
        if !self.tries.is_due(stuck.times) {
            return;
        }
        crate::failpoint::reached("transaction_failed").await;
        // Somebody may have skipped it by hand meanwhile.
        if is_stuck_at(node, subscription, commit) {
            let outcome = self.settle(node, provider, commit, stuck).await;
            self.conclude(node, stuck, outcome);
        }
    }

    fn conclude(
        &mut self,
        node: &ConflictsContext,
        stuck: &Stuck,
        outcome: Result<Option<Unsettled>>,
    ) {
        let subscription = stuck.failure.subscription;
        let failed = |error| {
            Some(Unsettled {
                why: format!("{error:#}"),
                by_hand: true,
                diverged: stuck.diverged(),
            })
        };
        let Some(unsettled) = outcome.unwrap_or_else(failed) else {
            self.row.note(node.clocks.mono());
            node.conflicts
                .modify_stuck(|edges| edges.passed(subscription, self.tries.commit));
            return;
        };
        if !stuck.waits() && stuck.times > 1 && !std::mem::replace(&mut self.tries.told, true) {
            report_stuck(node, stuck);
        }
        node.conflicts.update_stuck(|edges| {
            edges.note_unsettled(subscription, unsettled);
            false
        });
    }

    /// Goes past the transaction, or returns why not.
    async fn settle(
        &mut self,
        node: &Arc<ConflictsContext>,
        provider: NodeId,
        commit: Commit,
        stuck: &Stuck,
    ) -> Result<Option<Unsettled>> {
        let edge = edge(node, provider)?;
        let (own, theirs) = tokio::try_join!(
            node.postgres.ddl.schema_progress(),
            edge.source.schema_progress()
        )?;
        let late_bytes = theirs.late_until(&own).0.saturating_sub(commit.lsn.0);
        let obstacle = StuckTransaction {
            sqlstate: &stuck.failure.sqlstate,
            times: stuck.times,
            policy: node.settings.policy.conflict_resolution,
            late: late_bytes > 0,
            index_unfinished: node.postgres.ddl.has_unfinished_index().await?,
            changes_schema: stuck.failure.sqlstate == EARLIER_MISSING,
            order: None,
            changes_rows: false,
        };
        let later = self
            .row
            .later(node.clocks.mono())
            .max(late_bytes.min(LATE_BYTES_MAX));
        // The provider's WAL doesn't show where other relayed transactions end in their author's.
        // The worker carries the late rows of the next ones over itself.
        let is_alone = commit.relayed_end.is_some() || stuck.failure.schema_version.is_some();
        let later = if is_alone { 0 } else { later };
        let stretch = Stretch {
            edge: &edge,
            commit,
            later,
        };
        let unsettled = skip_if_allowed(node, stretch, stuck, obstacle).await?;
        // The second attempt follows at once. Behind a change that waits for a lock other sessions come first.
        if unsettled.is_some() && stuck.times == 1 && !stuck.waits() {
            node.postgres
                .conflicts
                .restart_worker(&edge.subscription)
                .await?;
        }
        Ok(unsettled)
    }
}

/// How often it was tried to go past a transaction, and how often that had failed to be applied then.
#[derive(Debug, Default)]
struct SkipAttempts {
    commit: Lsn,
    /// Has an event named it?
    told: bool,
    count: u32,
    at_failure: u32,
}

/// Transactions of one edge that were skipped one after the other.
/// Ever more are skipped at once, so that the stream catches up.
#[derive(Debug, Default)]
struct SkipStreak {
    length: u32,
    last: Option<Mono>,
}

/// Transactions that are skipped at longer intervals have nothing to do with one another.
const ROW_PAUSE: Duration = Duration::from_secs(5);

impl SkipStreak {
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

impl SkipAttempts {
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

fn all(stuck: &mut watch::Receiver<StuckEdges>) -> BTreeMap<u32, Stuck> {
    let edges = stuck.borrow_and_update();
    let all = edges.iter().map(|(number, edge)| (number, edge.clone()));
    all.collect()
}

fn is_stuck_at(node: &ConflictsContext, subscription: u32, commit: Commit) -> bool {
    let stuck = node.conflicts.stuck();
    let mut edges = stuck.iter();
    edges.any(|(number, stuck)| {
        number == subscription && stuck.failure.commit.map(|at| at.lsn) == Some(commit.lsn)
    })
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

/// Skips the transactions, or returns why not.
async fn skip_if_allowed(
    node: &ConflictsContext,
    stretch: Stretch<'_>,
    stuck: &Stuck,
    mut obstacle: StuckTransaction<'_>,
) -> Result<Option<Unsettled>> {
    if let Some(unsettled) = why_not(&obstacle) {
        return Ok(Some(unsettled));
    }
    let version = stuck.failure.schema_version.as_deref();
    let Stretch { edge, commit, .. } = stretch;
    let mut contents = read(node, stretch, version, |_| Ok(())).await?;
    obstacle.order = node.postgres.ddl.order_of(&contents.changes.schema).await?;
    // Only rows are left of a transaction whose statements a third node has passed on.
    obstacle.changes_schema =
        contents.changes.of_the_mesh || obstacle.order > Some(ChangeOrder::Repeated);
    obstacle.changes_rows = !contents.changes.tables.is_empty();
    if let Some(unsettled) = why_not(&obstacle) {
        return Ok(Some(unsettled));
    }
    if !obstacle.fits_schema() {
        contents.replay = Replay::default();
    }
    let queued = bypass(node, edge, commit, contents).await?;
    let text = format!(
        "transaction {} of {} (commit {}) can't be applied here: {}; {queued}",
        commit.xid,
        edge.provider,
        commit.lsn,
        stuck.reason()
    );
    node.event(EventKind::TransactionSkipped, text);
    Ok(None)
}

fn report_stuck(node: &AgentState, stuck: &Stuck) {
    let text = format!(
        "changes of another node can't be applied: {}; for the transaction and the remedy see pgaa-agent \
         status",
        stuck.failure.message
    );
    node.event(EventKind::ApplyStuck, text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ever_more_transactions_are_skipped_at_once_while_they_fail_in_a_row() {
        let mut row = SkipStreak::default();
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
        let mut tries = SkipAttempts::default();
        let due: Vec<u32> = (1..=40)
            .filter(|failures| tries.is_due(*failures))
            .collect();
        assert_eq!(due, [1, 2, 3, 4, 6, 10, 18, 34]);
        // Many failures may have passed unseen.
        assert!(SkipAttempts::default().is_due(1_000));
    }
}
