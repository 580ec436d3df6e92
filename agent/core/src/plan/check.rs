//! A linter for plans, run before anything is done: a plan that breaks an invariant is a bug,
//! and is reported instead of carried out.

use crate::cluster::lifecycle::Stage;
use crate::observed::Fact;
use crate::plan::action::Action;
use crate::plan::{Inputs, Plan, resync_wanted, rolled_back, slot_to_drop};
use thiserror::Error;

/// The invariant that a plan violates.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum PlanViolation {
    /// A destructive action is planned although PostgreSQL could not be observed.
    #[error("the plan wants to {0} although PostgreSQL could not be checked")]
    DestructiveOnUnknown(String),
    /// A slot or subscription of a living member would be dropped.
    #[error("the plan wants to {0}, which belongs to a node that is still a member")]
    DropsLivingEdge(String),
    /// A slot would be dropped although the guard has no evidence for it.
    #[error("the plan wants to {0}, and nothing shows that the disk is about to fill")]
    GivesUpUnproven(String),
    /// This node would be quarantined without a reason.
    #[error("the plan wants to {0}, and nothing shows that it was rolled back")]
    QuarantinedUnproven(String),
    /// This node would be resynchronised although it lacks nothing, or although others lack changes of it.
    #[error("the plan wants to empty this node, and nothing shows that it may be emptied")]
    ResyncUnproven,
    /// A restart after the node took writes.
    #[error("the plan wants to restart PostgreSQL although this node has taken writes")]
    RestartAfterWrites,
    /// A slot made while writes are taken.
    #[error("the plan wants to {0} while this node takes writes: what was written is missing")]
    SlotUnderWrites(String),
    /// The same step twice.
    #[error("the plan wants to {0} twice")]
    Twice(String),
}

/// Checks a plan against the invariants.
pub fn check_plan(plan: &Plan, inputs: &Inputs<'_>) -> Result<(), PlanViolation> {
    for (index, action) in plan.actions.iter().enumerate() {
        if plan.actions[..index].contains(action) {
            return Err(PlanViolation::Twice(action.to_string()));
        }
        let is_blind =
            !inputs.policy.is_witness && matches!(inputs.observed.postgres, Fact::Unknown(_));
        if action.is_destructive() && is_blind {
            return Err(PlanViolation::DestructiveOnUnknown(action.to_string()));
        }
        check_one(action, inputs)?;
    }
    Ok(())
}

fn check_one(action: &Action, inputs: &Inputs<'_>) -> Result<(), PlanViolation> {
    let removed = |node| {
        inputs
            .roster
            .is_some_and(|r| r.tombstones.contains_key(node))
    };
    let silent = |node| inputs.roster.is_some_and(|r| !r.records.contains_key(node));
    let postgres = inputs.observed.postgres.known();
    match action {
        Action::DropSlot { subscriber, .. } => {
            // A founding member that never spoke has nothing a slot could hold.
            let founding = inputs.lifecycle.stage == Stage::Founding && silent(subscriber);
            if !removed(subscriber) && !founding {
                return Err(PlanViolation::DropsLivingEdge(action.to_string()));
            }
        }
        Action::GiveUpSlot { slot, .. } => {
            let proven = slot_to_drop(inputs).is_some_and(|(held, _)| held.slot == *slot);
            if !proven {
                return Err(PlanViolation::GivesUpUnproven(action.to_string()));
            }
        }
        Action::DiscardConsumerWal { .. } => {
            if super::consumers::slot_to_discard(inputs).as_ref() != Some(action) {
                return Err(PlanViolation::GivesUpUnproven(action.to_string()));
            }
        }
        Action::EndTransaction { .. } => {
            if !super::wal_holders::transactions_to_end(inputs).contains(action) {
                return Err(PlanViolation::GivesUpUnproven(action.to_string()));
            }
        }
        Action::Quarantine { .. } => {
            if rolled_back(inputs).is_none() {
                return Err(PlanViolation::QuarantinedUnproven(action.to_string()));
            }
        }
        Action::StartResync => {
            if !resync_wanted(inputs) {
                return Err(PlanViolation::ResyncUnproven);
            }
        }
        Action::RestartPostgres { .. } => {
            if inputs.lifecycle.stage.took_writes() || postgres.is_some_and(|p| p.has_rows) {
                return Err(PlanViolation::RestartAfterWrites);
            }
        }
        Action::CreateLateSlot { subscriber, .. } => {
            if inputs.lifecycle.late_slots.contains_key(subscriber) {
                return Err(PlanViolation::SlotUnderWrites(action.to_string()));
            }
        }
        Action::CreateSlot { .. } => {
            if inputs.lifecycle.stage.took_writes() || postgres.is_some_and(|p| p.gate_open) {
                return Err(PlanViolation::SlotUnderWrites(action.to_string()));
            }
        }
        Action::Prepare
        | Action::WriteSettings
        | Action::AdmitMembers { .. }
        | Action::DropSubscription { .. }
        | Action::Checkpoint
        | Action::EnsureLocalNode
        | Action::NoteLinked { .. }
        | Action::CreateSubscription { .. }
        | Action::RedirectSubscription { .. }
        | Action::EnableSubscription { .. }
        | Action::DisableSubscription { .. }
        | Action::SetRoutes { .. }
        | Action::KickSubscription { .. }
        | Action::ReconnectReceiver { .. }
        | Action::EndStaleSender { .. }
        | Action::AddTable { .. }
        | Action::DeclareReady
        | Action::OpenGate
        | Action::CloseGate
        | Action::StartJoin
        | Action::CommitJoin
        | Action::AnnounceLeaving { .. }
        | Action::FinishLeaving
        | Action::TakeOrdinal { .. } => {}
    }
    Ok(())
}
