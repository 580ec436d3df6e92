//! The reconciler's bookkeeping around [`plan`](crate::plan::make_plan), for the daemon and the
//! simulations alike. Must not know how anything is observed, performed, stored or sent.
//!
//! One iteration calls, in this order:
//!
//! 1. [`note_observation`], then `plan`;
//! 2. [`record_update`], and [`Memory::note_published`] once the record is published;
//! 3. [`check`](crate::plan::check::check_plan), then [`PlanOutcome::note_done`] for each action performed;
//! 4. [`note_outcome`], then [`requeue_after`].

pub mod idle;
mod limits;
pub mod overload;
pub mod publish;
pub mod report;
pub mod sweep;

use crate::cluster::lifecycle::Stage;
use crate::cluster::record::{JoinPhase, NodeRecord};
use crate::cluster::roster::Roster;
use crate::ids::NodeId;
use crate::observed::Observed;
use crate::plan::action::Action;
use crate::plan::memory::Memory;
use crate::plan::{Inputs, Plan, awaits_joiner};
use crate::reconcile::publish::{Publication, PublishedFacts, Publisher, next_publication};
use crate::time::Mono;
use std::time::Duration;

/// The pause between iterations in a converged mesh.
pub const IDLE_INTERVAL: Duration = Duration::from_millis(1000);

/// The pause while the reconciler waits for something that does not wake it.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after an action has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The pause while the join task works. That task wakes the reconciler after each step, so these
/// iterations only report its progress.
const JOIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Updates `memory` with what node `me` has just observed. Must precede the plan.
pub fn note_observation(
    memory: &mut Memory,
    me: NodeId,
    stage: Stage,
    roster: Option<&Roster>,
    observed: &Observed,
    now: Mono,
) {
    if memory.stage != Some(stage) {
        memory.stage = Some(stage);
        memory.stage_since = Some(now);
    }
    memory.note_observation(observed, now);
    if let Some(roster) = roster {
        memory.note_roster(me, roster, now);
    }
}

/// This node's next record, and the side effects that the caller must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordUpdate {
    /// The record. The caller sets its version from a durable counter.
    pub record: NodeRecord,
    /// The version must exceed this one, or peers ignore the record. The counter is lower after
    /// the machine was restored from a snapshot.
    pub version_floor: u64,
    /// Peers must be notified now. Otherwise they get the record with the next exchange.
    pub announce: bool,
    /// The roster must be stored with this record, because it is the node's first.
    pub persist: bool,
}

/// Returns the record to publish, or `None` if the last one is current or none can be made yet.
#[must_use]
pub fn record_update(
    publisher: &Publisher,
    inputs: &Inputs<'_>,
    facts: PublishedFacts,
) -> Option<RecordUpdate> {
    let previous = inputs.roster.and_then(|r| r.record(inputs.me));
    let (record, announce) = match next_publication(publisher, inputs, facts, previous)? {
        Publication::Changed(record) => (record, true),
        Publication::Refreshed(record) => (record, false),
        Publication::Unchanged => return None,
    };
    let vouched = inputs.roster.and_then(|roster| roster.history.vouched);
    let vouched_version = vouched.map_or(0, |vouched| vouched.version);
    Some(RecordUpdate {
        version_floor: previous.map_or(0, |r| r.version).max(vouched_version),
        announce,
        persist: previous.is_none(),
        record,
    })
}

/// The result of performing a plan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlanOutcome {
    /// The actions that succeeded and count as progress.
    pub done: Vec<Action>,
    /// The first failure, for people.
    pub failure: Option<String>,
}

impl PlanOutcome {
    /// Records an action that succeeded, and returns whether it counts as progress. Actions that
    /// only signal the join task do not: every plan repeats them until the join is over.
    pub fn note_done(&mut self, action: &Action) -> bool {
        let progress = !matches!(
            action,
            Action::StartJoin | Action::StartResync | Action::CommitJoin
        );
        if progress {
            self.done.push(action.clone());
        }
        progress
    }
}

/// Updates `memory` with the actions that were performed, so that later plans back off before they
/// repeat one. `roster` is the one that the plan was made from.
pub fn note_outcome(
    memory: &mut Memory,
    outcome: &PlanOutcome,
    roster: Option<&Roster>,
    now: Mono,
) {
    for action in &outcome.done {
        if let Action::KickSubscription { subscription, .. }
        | Action::ReconnectReceiver { subscription, .. } = action
        {
            memory.note_kick(subscription, now);
        } else if let Action::EndStaleSender { subscriber, .. } = action {
            memory.note_sender_ended(*subscriber, roster, now);
        } else {
            memory.note_guarded(action, now);
        }
    }
}

/// How long the reconciler sleeps unless an event wakes it.
#[must_use]
pub fn requeue_after(inputs: &Inputs<'_>, plan: &Plan, outcome: &PlanOutcome) -> Duration {
    let converged = plan.actions.is_empty() && plan.waiting.is_empty();
    let poll = poll_interval(inputs.roster.map_or(0, |it| it.members().len()));
    match (converged, &outcome.failure) {
        (true, _) if awaits_joiner(inputs) => poll,
        (true, _) => IDLE_INTERVAL,
        (false, Some(_)) => RETRY_INTERVAL,
        (false, None) if !outcome.done.is_empty() => Duration::ZERO,
        (false, None) if join_task_works(inputs.lifecycle.stage) => JOIN_PROGRESS_INTERVAL,
        (false, None) => poll,
    }
}

/// The interval of observations and heartbeats while edges are being made. The cost of both grows with the number of edges, so
/// a large mesh would starve the work that it waits for.
#[must_use]
pub fn poll_interval(members: usize) -> Duration {
    const PER_EDGE: Duration = Duration::from_millis(4);
    let edges = u32::try_from(members * members.saturating_sub(1)).unwrap_or(u32::MAX);
    (PER_EDGE * edges).clamp(POLL_INTERVAL, IDLE_INTERVAL)
}

/// Does progress in this stage come from the join task instead of the reconciler?
fn join_task_works(stage: Stage) -> bool {
    match stage {
        Stage::Joining(phase) => phase < JoinPhase::Linking,
        Stage::Resyncing => true,
        Stage::Single | Stage::Founding | Stage::Ready | Stage::Leaving | Stage::Left => false,
    }
}
