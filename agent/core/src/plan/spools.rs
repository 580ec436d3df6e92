//! Reports changes that are received but not applied. A spool may have the only copy of a commit, so its subscription
//! runs until it is drained.

use super::edges::outage_reason;
use super::history::distrust_reason;
use super::relays::Inbound;
use super::{HEARTBEAT_FRESH, Plan, View};
use crate::cluster::lifecycle::Stage;
use crate::cluster::record::SpoolReport;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::observed::{ReceiverFacts, Route, SubscriptionFacts};
use crate::plan::action::Action;
use crate::wal_guard::format_size;

/// Has the spool changes that this node has to apply?
pub(super) fn must_drain(view: &View<'_>, provider: NodeId, facts: &SubscriptionFacts) -> bool {
    let (lifecycle, failure) = (
        view.inputs.lifecycle,
        view.inputs.observed.stuck.get(&provider),
    );
    facts.order.receiver.has_backlog
        && lifecycle.stage.took_writes()
        && lifecycle.quarantined.is_none()
        && failure.is_none_or(|it| it.diverged.is_none())
}

/// Must the receiver stay away from its provider, although the subscription runs?
pub(super) fn is_closed(view: &View<'_>, provider: NodeId, facts: &SubscriptionFacts) -> bool {
    let record = view.roster.records.get(&provider);
    record.is_none_or(|record| distrust_reason(view.inputs, record).is_some())
        && (must_drain(view, provider, facts)
            || facts.order.route == Route::Closed && facts.enabled)
}

/// Disables a subscription once its spool is drained.
pub(super) fn disable_when_drained(
    view: &View<'_>,
    plan: &mut Plan,
    provider: NodeId,
    (name, facts): (&str, &SubscriptionFacts),
    reason: String,
) {
    let halts = view
        .inputs
        .observed
        .stuck
        .get(&provider)
        .is_some_and(|it| it.halts);
    let has_route =
        facts.order.route != Route::Direct || view.inputs.lifecycle.stage != Stage::Ready;
    let subscription = name.to_owned();
    match (facts.enabled, must_drain(view, provider, facts) && !halts) {
        (true, false) => plan.actions.push(Action::DisableSubscription {
            subscription,
            reason,
        }),
        (false, true) if has_route => plan.actions.push(Action::EnableSubscription {
            provider,
            subscription,
        }),
        (true, true) => restart_replay(view, plan, provider, (name, facts)),
        (false, _) => {}
    }
}

/// Replaces a failed worker whose provider sends nothing more. pglogical can take three minutes for that, and other streams wait for this spool.
pub(super) fn restart_replay(
    view: &View<'_>,
    plan: &mut Plan,
    provider: NodeId,
    (name, facts): (&str, &SubscriptionFacts),
) {
    if must_drain(view, provider, facts) && outage_reason(view, name).is_some() {
        plan.actions.push(Action::KickSubscription {
            provider,
            subscription: name.to_owned(),
            reason: "its spool has no worker",
        });
    }
}

pub(super) fn spool_report(receiver: ReceiverFacts) -> SpoolReport {
    SpoolReport {
        is_receiving: receiver
            .silent_for
            .is_some_and(|time| receiver.is_full || time < HEARTBEAT_FRESH),
        received: receiver.received,
        bytes: receiver.unread_bytes,
    }
}

/// The finding for an edge that is late although its changes arrive.
pub(super) fn backlog_finding(name: &str, spool: SpoolReport) -> Finding {
    let waiting = match spool.bytes {
        0 => String::new(),
        bytes => format!(": {} wait on this node's disk", format_size(bytes)),
    };
    Finding {
        severity: Health::Degraded,
        code: FindingCode::EdgeSlow.into(),
        text: format!("changes from {name} are received, but not applied yet{waiting}"),
        command: "pgaa-agent wait --for=converged".to_owned(),
        subject: Subject::peers([name]),
    }
}

pub(super) fn add_findings(view: &View<'_>, inbound: &Inbound<'_>, plan: &mut Plan) {
    let durability = view.inputs.policy.durability;
    let bytes_max = u64::from(durability.spool_mb) << 20;
    for (provider, (_, facts)) in &inbound.subscriptions {
        let (name, receiver) = (view.roster.name_of(*provider), facts.order.receiver);
        if receiver.is_full {
            plan.findings.push(Finding {
                severity: Health::Degraded,
                code: FindingCode::SpoolFull.into(),
                text: format!("{name} waits, because its changes fill this node's spool or disk; nothing is lost"),
                command: "free space in the data directory, or raise durability.spool_mb".to_owned(),
                subject: Subject::peers([&name]),
            });
        } else if durability.copies > 1 && receiver.unread_bytes > bytes_max / 2 {
            plan.findings.push(Finding {
                severity: Health::Degraded,
                code: FindingCode::SpoolFilling.into(),
                text: format!(
                    "{} of changes from {name} wait to be applied; at {} this node stops confirming its commits",
                    format_size(receiver.unread_bytes),
                    format_size(bytes_max)
                ),
                command: "resolve what delays them, or raise durability.spool_mb".to_owned(),
                subject: Subject::peers([&name]),
            });
        } else if receiver.is_bypassed {
            plan.findings.push(Finding {
                severity: if durability.copies > 1 { Health::Degraded } else { Health::Ok },
                code: FindingCode::ReceiverMissing.into(),
                text: format!("no receiver could be started for {name}, so its changes are confirmed only once they are applied"),
                command: "raise max_worker_processes, then pgaa-agent node restart".to_owned(),
                subject: Subject::default(),
            });
        }
    }
}
