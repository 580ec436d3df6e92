//! The row check: queues rows that may differ, compares them on all members, and repairs them.
//!
//! `pgaa_core::rows` decides. Each node works on its own queue; two that compare the same row reach the same result.

mod absence;
mod backlog;
mod departure;
mod large;
mod manual;
mod mesh;
mod missing;
mod pending;
mod queue;
mod whole_tables;

pub use departure::{Departure, judge_before_departure};
pub use manual::{explain_and_repair, repair_batch};
pub use pending::ensure_repaired;
pub use queue::queue_differing;

use super::participants::Participants;
use super::set_aside;
use crate::local::origins;
use crate::state::agent::AgentState;
use crate::state::context::RowsContext;
use anyhow::bail;
use log::debug;
use mesh::MemberRows;
use pgaa_base::config::WriteMode;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::record::EdgeState;
use pgaa_core::cluster::roster::{Roster, follower_of_removed};
use pgaa_core::rows::{
    CheckedTable, MeshProgress, ORDERED_FOR, OverdueRepairs, QueueOutcome, QueueReason, QueuedKey,
    ReadTime, check_rows, queue_outcome,
};
use pgaa_core::status::EdgeRow;
use pgaa_core::text::count_noun;
use pgaa_core::time::Mono;
use pgaa_core::verify::{ComparisonFailure, Key};
use pgaa_network::peer::{CheckAnswer, RowCheckRequest};
use pgaa_postgres::QueuedRow;
use queue::{by_table, comparable_now, keep_canonical, queue_by_key_prefix, with_present_keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How often an empty queue is polled.
const REST: Duration = Duration::from_secs(2);

/// The interval while relations are constantly created and dropped.
const CHURN: Duration = Duration::from_millis(500);

/// How often the database is polled until it is prepared: the slot for deletes must exist before the first delete.
const BEFORE: Duration = Duration::from_millis(50);

/// The interval between two rounds while rows are open.
const SOON: Duration = Duration::from_millis(200);

/// The interval between two rounds while all that is open waits for people.
const FOR_PEOPLE: Duration = Duration::from_secs(5);

/// The delay after a failure.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Shorter failures, such as those of a restart, are not reported.
const FAILING_MAX: Duration = Duration::from_secs(10);

/// Rows of one round.
const ROUND_MAX: i64 = 5_000;

/// `status` counts the queued rows up to this number.
const COUNTED_MAX: i64 = 1_000_000;

/// This node's part of another's check.
pub async fn answer_request(
    node: &RowsContext,
    table: &str,
    request: RowCheckRequest,
) -> anyhow::Result<CheckAnswer> {
    let sql = &node.postgres;
    // Repairs run one at a time, and may wait for a member.
    let _slot = if matches!(
        request,
        RowCheckRequest::Repair(_) | RowCheckRequest::Lease(..)
    ) {
        None
    } else {
        node.rows.reading_slot().await
    };
    // Another node may still have a late commit's rows, and a repair would spread them.
    let writes = &node.settings.writes;
    if (writes.mode == WriteMode::Home || writes.has_site_lease())
        && sql.rows.has_pending_commits().await?
    {
        bail!("a late commit of a former home is being replayed");
    }
    let needs_deletes = !matches!(request, RowCheckRequest::Versions(_));
    Ok(match request {
        RowCheckRequest::States(keys) | RowCheckRequest::Versions(keys) => {
            // Take the time before the reading: its repairs are valid from then on.
            let (read_at, senders) = (
                current_moment(node),
                origins::read_and_store(node, &sql.conflicts).await?,
            );
            let (states, named) = sql
                .rows
                .row_versions(node.id(), table, &keys, &senders, needs_deletes)
                .await?;
            let oid = sql.rows.table_oid(table).await?;
            node.rows.note_table(table, oid, node.clocks.mono());
            if named > 0 {
                node.rows.notify_queued();
            }
            CheckAnswer::States(read_at, states)
        }
        RowCheckRequest::Begins(keys) => {
            CheckAnswer::Keys(sql.rows.keys_that_begin(table, &keys).await?)
        }
        RowCheckRequest::Values(versions) => {
            CheckAnswer::Values(sql.rows.row_values(node.id(), table, &versions).await?)
        }
        RowCheckRequest::Part(version, column, from) => {
            CheckAnswer::Part(sql.rows.value_part(table, &version, &column, from).await?)
        }
        RowCheckRequest::Repair(repairs) => {
            CheckAnswer::Repaired(missing::repair_and_track(node, table, repairs).await?)
        }
        RowCheckRequest::Keyless(request) => {
            CheckAnswer::Keyless(super::keyless::answer_request(node, table, request).await?)
        }
        RowCheckRequest::Lease(from, lease) => CheckAnswer::Granted(
            node.rows
                .leases
                .lock()
                .answer(table, from, lease, node.clocks.mono()),
        ),
        RowCheckRequest::Pending => {
            CheckAnswer::Pending(sql.rows.pending_count(COUNTED_MAX).await?)
        }
    })
}

fn current_moment(node: &AgentState) -> ReadTime {
    ReadTime {
        run: node.run,
        at_ms: node.clocks.mono().0,
    }
}

/// Checks for as long as this node is a member.
pub async fn run(node: Arc<RowsContext>) {
    tokio::join!(check_queue_repeatedly(&node), backlog::watch_queue(&node));
}

async fn check_queue_repeatedly(node: &Arc<RowsContext>) {
    let mut state = CheckState {
        remembered: false,
        may_have_queued: true,
        schema_changes: 0,
        set_aside: None,
        failing: FailingTables::default(),
        overdue: OverdueRepairs::default(),
        absences: absence::Absences::default(),
        is_judged_for_leave: false,
    };
    let mut failing = None;
    loop {
        let pause = match run_once(node, &mut state).await {
            Ok(pause) => {
                failing = None;
                node.rows.update_view(|view| view.set_blocked(None));
                pause
            }
            Err(error) => {
                let now = node.clocks.mono();
                let since = *failing.get_or_insert(now);
                if now.since(since) > FAILING_MAX {
                    let why = Some(format!("{error:#}"));
                    node.rows.update_view(|view| view.set_blocked(why));
                }
                AFTER_FAILURE
            }
        };
        tokio::select! {
            () = node.clocks.pulse(REST), if pause == REST => {}
            () = sleep(pause), if pause != REST => {}
            () = node.rows.queued() => state.may_have_queued = true,
        }
    }
}

/// The state between two iterations.
struct CheckState {
    /// Own deletes are remembered.
    remembered: bool,
    /// The queue may have entries.
    may_have_queued: bool,
    /// The schema changes that were here at the last turn.
    schema_changes: u64,
    /// The last row that a schema change has taken away.
    set_aside: Option<i64>,
    absences: absence::Absences,
    failing: FailingTables,
    overdue: OverdueRepairs,
    /// Is this node leaving, and do the other members' queues no longer have any row that needs it?
    is_judged_for_leave: bool,
}

/// Since when the comparisons of these tables have failed. That is usual for a moment while one is dropped or changed.
type FailingTables = BTreeMap<String, Mono>;

/// One turn. Returns how long to rest.
async fn run_once(node: &Arc<RowsContext>, state: &mut CheckState) -> anyhow::Result<Duration> {
    let lifecycle = node.cluster.lifecycle();
    let facts = node.server.last_facts();
    let schema_changes = facts.as_ref().map_or(0, |facts| facts.schema_changes);
    let prepared = facts.is_some_and(|f| f.pglogical.is_some() && f.epoch.is_some());
    large::forget_unused(node).await;
    if lifecycle.stage == Stage::Left || lifecycle.quarantined.is_some() {
        return Ok(REST);
    }
    if !prepared || !*node.server.migrated() {
        return Ok(BEFORE);
    }
    if !state.remembered {
        track_own_deletes(node, lifecycle.stage).await?;
        (state.remembered, state.may_have_queued) = (true, true);
        if state.set_aside.is_none() {
            set_aside::report_new(node, &mut state.set_aside).await?;
        }
    }
    let begun = node.clocks.mono();
    // `leave_after`, the last heartbeat, is set only after this node's writers have stopped.
    let leaves = lifecycle.stage == Stage::Leaving && lifecycle.leave_after.is_some();
    let may_skip = !leaves && !is_any_edge_down(node);
    let progress = node
        .cluster
        .with_roster(MeshProgress::of)
        .unwrap_or_default();
    let deletes = node
        .postgres
        .rows
        .queue_own_deletes(may_skip.then_some((node.id(), begun, &progress)))
        .await?;
    state.remembered = !deletes.unknown;
    if node.postgres.rows.take_truncated().await {
        let text = "too many rows were deleted to queue each: their tables are compared instead";
        node.record_event(EventKind::RowsNotNamed, text);
    }
    let rest = if deletes.churn { CHURN } else { REST };
    // A leaving node goes when a check finds the queue empty.
    state.may_have_queued |= deletes.queued > 0 || leaves;
    // A schema change may have queued rows.
    state.may_have_queued |=
        std::mem::replace(&mut state.schema_changes, schema_changes) != schema_changes;
    if node
        .postgres
        .ddl
        .late_rows_wait(state.set_aside.unwrap_or(0))
        .await?
    {
        node.postgres.ddl.settle_late_rows().await?;
        set_aside::report_new(node, &mut state.set_aside).await?;
        state.may_have_queued = true;
    }
    set_aside::refresh_summary(node).await?;
    state.may_have_queued |= lifecycle.stage == Stage::Ready && by_schedule(node).await?;
    if !(lifecycle.stage == Stage::Ready || leaves) {
        return Ok(rest);
    }
    if leaves && !state.is_judged_for_leave {
        judge_before_departure(node, Departure::Leave).await?;
        state.is_judged_for_leave = true;
    }
    let (participants, left_out) = Participants::gather(node);
    state.may_have_queued |= state.absences.queue_affected_rows(&participants).await?;
    if !state.may_have_queued {
        return Ok(rest);
    }
    check_queue(
        &participants,
        &left_out,
        state,
        begun,
        if leaves { SOON } else { rest },
    )
    .await
}

/// Compares a part of the queue, which has all that was deleted before `begun`. Returns how long to rest; `idle` if it is empty.
async fn check_queue(
    participants: &Participants<'_>,
    left_out: &[String],
    state: &mut CheckState,
    begun: Mono,
    idle: Duration,
) -> anyhow::Result<Duration> {
    let node = participants.node();
    let mut queued = node.postgres.rows.queued_rows(ROUND_MAX).await?;
    let waiting = count_queued(node, queued.len()).await?;
    missing::refresh_counts(node).await?;
    node.postgres.rows.settle_bulk_deletes().await?;
    let lost = node.postgres.rows.has_lost_queued_keys().await?;
    node.rows
        .update_view(|view| view.set_waiting(waiting, lost));
    let settled = queued.is_empty() && state.remembered && !state.absences.has_parked();
    node.rows.set_settled(settled.then_some(begun));
    if queued.is_empty() {
        state.may_have_queued = false;
        state.failing.clear();
        state.overdue = OverdueRepairs::default();
        return Ok(idle);
    }
    if !absence::can_decide(participants) {
        bail!("{}", left_out.join("; "));
    }
    if let Some(why) = trailing_removed_node(node) {
        bail!("{why}");
    }
    state.absences.note_parking(participants);
    let backlog = waiting > ROUND_MAX.unsigned_abs();
    // These would stay in the queue whatever a round finds.
    let is_pending = |one: &QueuedRow| one.ordered.is_some_and(|age| age < ORDERED_FOR);
    let pending = queued
        .extract_if(.., |one| (backlog || one.is_whole()) && is_pending(one))
        .count();
    let tried = queued.len();
    if tried == 0 {
        return Ok(REST);
    }
    let queued = comparable_now(node, queued).await?;
    let (tables, rows): (Vec<QueuedRow>, Vec<QueuedRow>) =
        queued.into_iter().partition(QueuedRow::is_whole);
    let left = if rows.is_empty() {
        Remaining::AwaitingOperator
    } else {
        check_round(node, participants, (rows, backlog), state).await?
    };
    if !matches!(left, Remaining::Open | Remaining::Yielded) && !tables.is_empty() {
        let ordered = Vec::from_iter(tables.iter().filter(|it| it.ordered.is_some()).cloned());
        node.postgres.rows.end_orders(&ordered).await?;
        whole_tables::compare_queued(participants, tables).await?;
        return Ok(SOON);
    }
    Ok(match left {
        Remaining::AwaitingOperator => FOR_PEOPLE,
        Remaining::Yielded => REST,
        Remaining::Open | Remaining::Equal if pending > tried => REST,
        Remaining::Open | Remaining::Equal if backlog => Duration::ZERO,
        Remaining::Open | Remaining::Equal => SOON,
    })
}

/// The rows that a round leaves in the queue. Only open rows keep whole tables waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remaining {
    /// Rows that are not the same yet.
    Open,
    /// Rows that still differ, and that another node is repairing.
    Yielded,
    /// Only rows that wait for an operator.
    AwaitingOperator,
    /// Rows that are the same everywhere, until orders to repair them have ended.
    Equal,
}

/// Makes sure that own deletes are remembered.
async fn track_own_deletes(node: &RowsContext, stage: Stage) -> anyhow::Result<()> {
    // Nobody writes here before the node is ready; what a founder held before is nobody else's.
    let gap = node
        .postgres
        .rows
        .remember_deletes(stage != Stage::Ready)
        .await?;
    if gap {
        let text = "what this node deleted before is not known: all tables are compared";
        node.record_event(EventKind::DeletesUnknown, text);
        enqueue_all_tables(node, QueueReason::Delete).await?;
    }
    Ok(())
}

/// Has all replicated tables compared as a whole.
pub async fn enqueue_all_tables(node: &RowsContext, by: QueueReason) -> anyhow::Result<()> {
    node.postgres.rows.queue_all_tables(by).await?;
    node.rows.notify_queued();
    Ok(())
}

/// Has all tables compared as a whole when it is time, on one node of the mesh.
async fn by_schedule(node: &RowsContext) -> anyhow::Result<bool> {
    let every_ms = i64::try_from(node.settings.compare_every.as_millis())?;
    let first = node.cluster.with_roster(Roster::first_ready);
    if every_ms == 0 || first.flatten() != Some(node.id()) {
        return Ok(false);
    }
    let now = node.clocks.wall();
    let last = node.store.last_compared()?;
    let due = last.is_some_and(|last| now.0.saturating_sub(last.0) >= every_ms);
    if due {
        enqueue_all_tables(node, QueueReason::Verify).await?;
    }
    // A clock that was set back must not put it off for ever.
    if due || last.is_none_or(|last| last > now) {
        node.store.set_compared(now)?;
    }
    Ok(due)
}

/// How many rows are queued.
async fn count_queued(node: &RowsContext, taken: usize) -> anyhow::Result<u64> {
    if i64::try_from(taken).is_ok_and(|taken| taken < ROUND_MAX) {
        return Ok(u64::try_from(taken)?);
    }
    Ok(node.postgres.rows.count_queued_keys(COUNTED_MAX).await?)
}

fn is_any_edge_down(node: &AgentState) -> bool {
    let is_down =
        |edge: &EdgeRow| !matches!(edge.state, EdgeState::Replicating | EdgeState::Connecting);
    node.status().edges.iter().any(is_down)
}

/// Takes rows out of the queue that are equal on all nodes of the circle.
async fn dequeue_equal(participants: &Participants<'_>, equal: &[QueuedRow]) -> anyhow::Result<()> {
    let postgres = &participants.node().postgres;
    if participants.absent().is_empty() {
        postgres.rows.settle_queued_keys(equal).await?
    } else {
        postgres.rows.park_keys(equal).await?
    }
    Ok(())
}

/// Names a removed node whose changes may still be applied somewhere. No fence covers them, so a row that is equal now
/// must stay queued.
fn trailing_removed_node(node: &AgentState) -> Option<String> {
    let trails = |roster: &Roster| {
        let (follower, gone) = follower_of_removed(roster)?;
        let follower = roster.name_of(follower);
        Some(format!(
            "{follower} still subscribes to {}, which was removed; see pgaa-agent status on {follower}",
            roster.name_of(gone)
        ))
    };
    node.cluster.with_roster(trails).flatten()
}

/// Checks queued rows.
async fn check_round(
    node: &Arc<RowsContext>,
    participants: &Participants<'_>,
    (queued, backlog): (Vec<QueuedRow>, bool),
    state: &mut CheckState,
) -> anyhow::Result<Remaining> {
    let queued = with_present_keys(node, queued).await?;
    let (cut, exact): (Vec<QueuedRow>, Vec<QueuedRow>) =
        queued.into_iter().partition(|one| one.cut);
    queue_by_key_prefix(node, participants, &cut).await?;
    let exact = keep_canonical(node, exact).await?;
    let (candidates, began) = (by_table(&exact), node.clocks.mono());
    let mut rounds = check_rows(&MemberRows::new(participants), &candidates, true)
        .await
        .map_err(to_error)?;
    if backlog {
        check_rivals(participants, &mut rounds).await;
    }
    let took = node.clocks.mono().since(began);
    debug!("{} queued rows were compared in {took:?}", exact.len());
    super::incidents::record_incidents(participants, &exact, &rounds).await?;
    for (table, round) in &mut rounds {
        state.overdue.report(table, round, node.clocks.mono());
    }
    conclude_round(participants, exact, &rounds, &mut state.failing).await?;
    Ok(match rounds.values().all(CheckedTable::awaits_operator) {
        false if rounds.values().any(|it| it.has_yielded) => Remaining::Yielded,
        false => Remaining::Open,
        true if rounds.values().any(CheckedTable::has_problems) => Remaining::AwaitingOperator,
        true => Remaining::Equal,
    })
}

/// Checks the rows that have blocked repairs at once. Only the check of the newer row decides a collision, and that row may be far back in
/// a long queue.
async fn check_rivals(
    participants: &Participants<'_>,
    rounds: &mut BTreeMap<String, CheckedTable>,
) {
    let rivals =
        |(table, round): (&String, &CheckedTable)| (table.clone(), round.unchecked_rivals());
    let mut rivals = BTreeMap::from_iter(rounds.iter().map(rivals));
    rivals.retain(|_, keys| !keys.is_empty());
    if rivals.is_empty() {
        return;
    }
    // These rows are queued anyway, so a failure only delays them.
    let found = check_rows(&MemberRows::new(participants), &rivals, true).await;
    for (table, later) in found.unwrap_or_default() {
        rounds.entry(table).or_default().add_repairs(later);
    }
}

fn to_error(failure: ComparisonFailure) -> anyhow::Error {
    anyhow::anyhow!("{failure}")
}

/// Dequeues the equal rows, and reports the repairs.
async fn conclude_round(
    participants: &Participants<'_>,
    checked: Vec<QueuedRow>,
    rounds: &BTreeMap<String, CheckedTable>,
    failing: &mut FailingTables,
) -> anyhow::Result<()> {
    let node = participants.node();
    let (mut settled, mut over, mut open) = (Vec::new(), Vec::new(), Vec::new());
    for one in checked {
        let round = rounds.get(&one.table);
        let equal = round.filter(|round| round.equal.contains(&one.key));
        let awaited = equal.is_some_and(|round| round.awaited.contains(&one.key));
        match equal.map(|_| queue_outcome(one.ordered, awaited)) {
            // The age of the orders was read before the rows.
            Some(QueueOutcome::OrdersOver) if !awaited => settled.push(one),
            Some(QueueOutcome::Goes) => settled.push(one),
            Some(QueueOutcome::OrdersOver) => over.push(one),
            None if round.is_some_and(|it| it.has_yielded) => {}
            Some(QueueOutcome::Stays) | None => open.push(one),
        }
    }
    dequeue_equal(participants, &settled).await?;
    node.postgres.rows.end_orders(&over).await?;
    node.postgres.rows.postpone_keys(&open).await?;
    let mut problems = Vec::new();
    for (table, round) in rounds {
        if !round.repaired.is_empty() {
            let rows = count_noun(round.repaired.len(), "row", "rows");
            let text = format!(
                "repaired {rows} of {table} that differed between nodes: select * from pgaa.repairs"
            );
            node.record_event(EventKind::RowsRepaired, text);
        }
        let one = |(key, why): (&Key, &String)| format!("{table} {}: {why}", key.join(", "));
        problems.extend(round.problems.iter().map(one));
        let now = node.clocks.mono();
        let since = failing.remove(table).unwrap_or(now);
        if let Some(why) = &round.failed {
            failing.insert(table.clone(), since);
            problems.extend((now.since(since) > FAILING_MAX).then(|| format!("{table}: {why}")));
        }
        if let Some((gone, stays)) = round.outlived.first_key_value() {
            let (gone, stays) = (gone.join(", "), stays.join(", "));
            let more = match round.outlived.len() - 1 {
                0 => String::new(),
                more => format!("; likewise {more} more pairs"),
            };
            let text = format!(
                "rows {gone} and {stays} of {table} can't both exist (unique index or exclusion constraint); the \
                 newer one, {stays}, keeps the value{more}: pgaa-agent conflict show"
            );
            node.record_event(EventKind::UniqueSettled, text);
        }
        let met = round
            .conflicting
            .iter()
            .map(|key| QueuedKey::row(table, key, QueueReason::Repair));
        node.postgres
            .rows
            .enqueue_keys(&met.collect::<Vec<_>>())
            .await?;
    }
    let repaired: usize = rounds.values().map(|round| round.repaired.len()).sum();
    node.rows
        .update_view(|view| view.conclude_round(repaired, problems));
    Ok(())
}
