//! Guards the disk against slots: reports their retained WAL, and drops one when the disk is about to fill. The
//! arithmetic is in [`crate::wal_guard`].

use super::slots::slot_of;
use super::{Inputs, Plan, View, consumers, wal_holders};
use crate::cluster::reachability::Reach;
use crate::cluster::roster::Roster;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::{Lsn, NodeId};
use crate::observed::{Fact, SlotFacts};
use crate::plan::action::Action;
use crate::wal_guard::{self, DiskFacts, RetentionLevel, SlotEvaluation, SlotPolicy, format_size};
use std::cmp::Ordering;
use std::time::Duration;

/// The pause after a slot is dropped, because the freed space shows late.
const GIVE_UP_PAUSE: Duration = Duration::from_secs(5);

/// A subscriber that has confirmed nothing for this long has stalled, if it is connected, and if it isn't.
const STALL_CONNECTED: Duration = Duration::from_secs(30);
const STALL_DISCONNECTED: Duration = Duration::from_secs(5);

/// Settings that are not in force although they were written are not written again and again.
const WRITE_PAUSE: Duration = Duration::from_secs(600);

/// The WAL that one member's slot retains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedWal {
    /// The slot.
    pub slot: String,
    /// The slot's subscriber.
    pub subscriber: NodeId,
    /// How much, and how serious it is.
    pub judged: SlotEvaluation,
    /// The same for the WAL that the subscriber has not confirmed. Only that is its fault.
    unconfirmed: SlotEvaluation,
    /// How far that one has applied this node's WAL.
    pub confirmed: Lsn,
}

/// The retained WAL of all members' slots, the largest first. Nothing while anything is unknown.
#[must_use]
pub fn retained_wal(inputs: &Inputs<'_>) -> Vec<RetainedWal> {
    let (Some(view), Fact::Known(disk)) = (View::of(inputs), &inputs.observed.wal_disk) else {
        return Vec::new();
    };
    let one = |subscriber: NodeId| {
        let epoch = view.roster.epoch(subscriber)?;
        let slot = slot_of(&view, (subscriber, epoch))?;
        let facts = view.postgres.slots.get(slot)?;
        let growth = inputs.memory.growth.get(slot);
        let rate = growth.and_then(wal_guard::Growth::bytes_per_s);
        let judged =
            wal_guard::evaluate_slot(&inputs.policy.slots, disk, facts.retained_bytes, rate);
        Some(RetainedWal {
            slot: slot.clone(),
            subscriber,
            unconfirmed: evaluate_unconfirmed(&view, disk, (slot, facts), rate),
            judged,
            confirmed: facts.confirmed,
        })
    };
    let mut held: Vec<RetainedWal> = view.roster.members().into_iter().filter_map(one).collect();
    held.sort_by_key(|held| std::cmp::Reverse(held.unconfirmed.held_bytes));
    held
}

/// One large job puts a healthy subscriber far behind. So one that makes progress loses its slot only when the disk is at its reserve,
/// and no transaction is left to end.
fn evaluate_unconfirmed(
    view: &View<'_>,
    disk: &DiskFacts,
    (name, slot): (&str, &SlotFacts),
    rate: Option<u64>,
) -> SlotEvaluation {
    let Inputs {
        now,
        memory,
        policy,
        ..
    } = *view.inputs;
    let bytes = slot.retained_bytes.saturating_sub(slot.pinned_bytes);
    let limit = if slot.active {
        STALL_CONNECTED
    } else {
        STALL_DISCONNECTED
    };
    if memory
        .confirmed
        .get(name)
        .is_none_or(|(_, since)| now.since(*since) >= limit)
    {
        return wal_guard::evaluate_slot(&policy.slots, disk, bytes, rate);
    }
    let lenient = SlotPolicy {
        budget_bytes: None,
        give_up_within: Duration::ZERO,
        ..policy.slots
    };
    let mut judged = wal_guard::evaluate_slot(&lenient, disk, bytes, rate);
    if bytes < slot.pinned_bytes {
        judged.level = RetentionLevel::Fine;
    } else if !view.postgres.storage.holders.is_empty() {
        judged.level = judged.level.min(RetentionLevel::Alarm);
    }
    judged
}

/// The slot that has to go now, and why, if one has to.
#[must_use]
pub fn slot_to_drop(inputs: &Inputs<'_>) -> Option<(RetainedWal, String)> {
    let Fact::Known(disk) = &inputs.observed.wal_disk else {
        return None;
    };
    let worst = retained_wal(inputs)
        .into_iter()
        .find(|it| it.unconfirmed.level == RetentionLevel::GiveUp)?;
    if !inputs.lifecycle.stage.took_writes() {
        return None;
    }
    let cause = drop_reason(inputs.roster?, disk, &worst);
    Some((worst, cause))
}

fn drop_reason(roster: &Roster, disk: &DiskFacts, held: &RetainedWal) -> String {
    let full = held
        .unconfirmed
        .full_within
        .map_or_else(String::new, |within| {
            format!(" and would be full within {} s", within.as_secs())
        });
    format!(
        "it retained {} for {}, of at most {}, and the disk with the WAL has {} of {} left{full}",
        format_size(held.unconfirmed.held_bytes),
        roster.name_of(held.subscriber),
        format_size(held.unconfirmed.budget_bytes),
        format_size(disk.free_bytes),
        format_size(disk.total_bytes),
    )
}

/// With less than this part of the disk left the next burst of writes may fail,
const FULL_PART: u64 = 50;

/// and with less than this many bytes, four segments of WAL, on any disk.
const FULL_BYTES: u64 = 64 << 20;

/// Says that the disk is full, whatever has filled it: also where PostgreSQL has ended by it.
pub(super) fn report_full_disk(inputs: &Inputs<'_>, plan: &mut Plan) {
    let Fact::Known(disk) = &inputs.observed.wal_disk else {
        return;
    };
    if disk.free_bytes >= (disk.total_bytes / FULL_PART).max(FULL_BYTES) {
        return;
    }
    plan.findings.push(Finding {
        severity: Health::Critical,
        code: FindingCode::DiskFull.into(),
        text: format!(
            "the disk of the WAL has {} of {} left: PostgreSQL stops when that is used up",
            format_size(disk.free_bytes),
            format_size(disk.total_bytes)
        ),
        command:
            "df -h, then free some space or enlarge the disk; systemctl start postgresql if it has stopped"
                .to_owned(),
        subject: Subject::default(),
    });
}

/// Plans what the guard has to do, and says what it sees.
pub(super) fn plan_wal_guard(view: &View<'_>, plan: &mut Plan) {
    let inputs = view.inputs;
    plan_slot_drop(inputs, plan);
    plan_backstop(view, plan);
    if !inputs.lifecycle.stage.took_writes() {
        return;
    }
    match &inputs.observed.wal_disk {
        Fact::Unknown(why) => plan.findings.push(Finding {
            severity: Health::Degraded,
            code: FindingCode::WalDiskUnknown.into(),
            text: format!("the disk with the WAL can't be checked, so it may fill up: {why}"),
            command: "df -h on the directory pg_wal".to_owned(),
            subject: Subject::default(),
        }),
        Fact::Known(_) => {
            let findings = retained_wal(inputs).into_iter();
            plan.findings
                .extend(findings.filter_map(|held| retention_finding(view, &held)));
            plan.findings.extend(wal_holders::finding(inputs));
        }
    }
}

fn plan_slot_drop(inputs: &Inputs<'_>, plan: &mut Plan) {
    let memory = inputs.memory;
    if let Some(at) = memory.gave_up {
        // Only a checkpoint removes what the slot held back, and shows what is free then.
        if memory.checkpointed.is_none_or(|done| done < at) {
            plan.actions.push(Action::Checkpoint);
            return;
        }
        let since = memory.checkpointed.unwrap_or(at);
        if inputs.now.since(since) < GIVE_UP_PAUSE {
            return;
        }
    }
    // A consumer may still continue on another node, whereas a member would be resynchronised.
    if let Some(action) = consumers::slot_to_discard(inputs) {
        plan.actions.push(action);
    } else if let Some((held, reason)) = slot_to_drop(inputs) {
        plan.actions.push(Action::GiveUpSlot {
            slot: held.slot,
            subscriber: held.subscriber,
            reason,
        });
    } else {
        plan.actions
            .extend(wal_holders::transactions_to_end(inputs));
    }
}

impl Plan {
    /// Does it drop a slot or end a session to free WAL?
    #[must_use]
    pub fn frees_wal(&self) -> bool {
        self.actions.iter().any(|it| victim_of(it).is_some())
    }

    /// Removes each action that frees WAL, unless `newer`, a plan from a later observation, has an action against the same slot or
    /// transaction.
    pub fn confirm(&mut self, newer: &Plan) {
        let victims = Vec::from_iter(newer.actions.iter().filter_map(victim_of));
        self.actions
            .retain(|it| victim_of(it).is_none_or(|it| victims.contains(&it)));
    }
}

#[derive(PartialEq)]
enum Victim<'a> {
    Slot(&'a str),
    Transaction(u32),
}

fn victim_of(action: &Action) -> Option<Victim<'_>> {
    if let Action::GiveUpSlot { slot, .. } | Action::DiscardConsumerWal { slot, .. } = action {
        Some(Victim::Slot(slot))
    } else if let Action::EndTransaction { xid, .. } = action {
        Some(Victim::Transaction(*xid))
    } else {
        None
    }
}

/// PostgreSQL's own limit follows the disk.
fn plan_backstop(view: &View<'_>, plan: &mut Plan) {
    let rested = |at| view.inputs.now.since(at) >= WRITE_PAUSE;
    if backstop_change(view).is_ne() && view.inputs.memory.settings_written.is_none_or(rested) {
        plan.actions.push(Action::WriteSettings);
    }
}

/// How the `max_slot_wal_keep_size` that suits the disk compares with the current value. `Equal` if no change is needed.
pub(super) fn backstop_change(view: &View<'_>) -> Ordering {
    let inputs = view.inputs;
    let (Some(have), Fact::Known(disk)) = (view.postgres.backstop_bytes, &inputs.observed.wal_disk)
    else {
        return Ordering::Equal;
    };
    let wanted = wal_guard::backstop_limit_bytes(&inputs.policy.slots, disk);
    match wal_guard::is_backstop_outdated(have, wanted) {
        true => wanted.cmp(&have),
        false => Ordering::Equal,
    }
}

fn retention_finding(view: &View<'_>, held: &RetainedWal) -> Option<Finding> {
    let (severity, code) = match held.unconfirmed.level {
        RetentionLevel::Fine => return None,
        RetentionLevel::Warn => (Health::Degraded, FindingCode::SlotRetains),
        RetentionLevel::Alarm | RetentionLevel::GiveUp => {
            (Health::Critical, FindingCode::SlotAlarm)
        }
    };
    let name = view.roster.name_of(held.subscriber);
    let full = held
        .unconfirmed
        .full_within
        .map_or_else(String::new, |within| {
            format!(
                "; at this rate the disk is full within {} s",
                within.as_secs()
            )
        });
    let up = view.inputs.observed.peers.get(&held.subscriber) == Some(&Reach::Up);
    Some(Finding {
        severity,
        code: code.into(),
        text: format!(
            "WAL is retained for {name}: {} of at most {}{full}; beyond that the agent drops its slot, \
             and {name} has to be resynchronised",
            format_size(held.unconfirmed.held_bytes),
            format_size(held.unconfirmed.budget_bytes)
        ),
        command: if up {
            format!("pgaa-agent status, on {name}, shows why it falls behind")
        } else {
            format!("start {name} again, or if it is lost for good: pgaa-agent node remove {name}")
        },
        subject: Subject::peers([name]),
    })
}
