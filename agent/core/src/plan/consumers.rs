//! Reports users' logical slots that need attention, and chooses one whose WAL has to go.

use super::{Inputs, Plan, View};
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::observed::consumer::Consumer;
use crate::plan::action::Action;
use crate::wal_guard::{self, RetentionLevel, SlotEvaluation, SlotPolicy, format_size};

/// As with a member's slot, the WAL budget doesn't apply while the consumer is reading. The disk's reserve always applies.
fn evaluate(inputs: &Inputs<'_>, consumer: &Consumer) -> Option<SlotEvaluation> {
    let policy = SlotPolicy {
        budget_bytes: inputs
            .policy
            .slots
            .budget_bytes
            .filter(|_| !consumer.is_active()),
        ..inputs.policy.slots
    };
    let disk = inputs.observed.wal_disk.known()?;
    Some(wal_guard::evaluate_slot(
        &policy,
        disk,
        consumer.budgeted_bytes,
        None,
    ))
}

/// Chooses the slot to discard: the one that retains the most WAL among those that exceed their limit.
pub(super) fn slot_to_discard(inputs: &Inputs<'_>) -> Option<Action> {
    let consumers = inputs.observed.postgres.known()?.storage.consumers.iter();
    let (consumer, judged) = consumers
        .filter_map(|it| Some((it, evaluate(inputs, it)?)))
        .filter(|(_, judged)| judged.level == RetentionLevel::GiveUp)
        .max_by_key(|(_, judged)| judged.held_bytes)?;
    Some(Action::DiscardConsumerWal {
        slot: consumer.slot.clone(),
        reason: describe_retention(&judged),
    })
}

fn describe_retention(judged: &SlotEvaluation) -> String {
    let [held, budget] = [judged.held_bytes, judged.budget_bytes].map(format_size);
    format!("it retains {held} of WAL, of at most {budget}")
}

/// Names of slots have only letters, digits and underscores, so they need no quoting.
pub(super) fn add_findings(view: &View<'_>, plan: &mut Plan) {
    let storage = &view.postgres.storage;
    let findings = storage
        .consumers
        .iter()
        .filter_map(|it| finding_of(view, it));
    plan.findings.extend(findings);
    plan.findings.extend(storage.stale_slots.iter().map(|slot| Finding {
        severity: Health::Degraded,
        code: FindingCode::ConsumerStale.into(),
        text: format!("the slot {slot} is from before this node was resynchronised, so its consumer has missed changes"),
        command: "drop the slot, and set the consumer up again with a new initial copy".to_owned(),
        subject: Subject::default(),
    }));
}

fn finding_of(view: &View<'_>, consumer: &Consumer) -> Option<Finding> {
    let slot = &consumer.slot;
    let judged = evaluate(view.inputs, consumer).filter(|it| it.level > RetentionLevel::Fine);
    let (code, text) = if let Some(judged) = &judged {
        let retention = describe_retention(judged);
        let text = format!(
            "the consumer of the slot {slot} is behind: {retention}; beyond that it can't continue on this node"
        );
        (FindingCode::ConsumerBehind, text)
    } else if !consumer.can_continue_here && !consumer.is_active() {
        let text = format!(
            "the consumer of the slot {slot} needs changes that this node doesn't have, so it can't continue here"
        );
        (FindingCode::ConsumerStale, text)
    } else if consumer.is_stalled() {
        let text = format!(
            "the slot {slot} has not been read for over a minute, and all nodes retain WAL for it"
        );
        (FindingCode::ConsumerBehind, text)
    } else {
        return None;
    };
    let is_urgent = judged.is_some_and(|it| it.level > RetentionLevel::Warn);
    Some(Finding {
        severity: if is_urgent {
            Health::Critical
        } else {
            Health::Degraded
        },
        code: code.into(),
        text,
        command: format!(
            "start the consumer, and read its log; if it is no longer needed: SELECT pg_drop_replication_slot('{slot}')"
        ),
        subject: Subject::default(),
    })
}
