//! Reports damaged pages, and users' subscriptions that are stopped or keep failing.

use super::{Plan, View};
use crate::cluster::lifecycle::Stage;
use crate::finding::{Finding, FindingCode, Health, Subject};

pub(super) fn add_findings(view: &View<'_>, plan: &mut Plan) {
    let storage = &view.postgres.storage;
    if storage.checksum_failures > 0 {
        let name = view.roster.name_of(view.inputs.me);
        plan.findings.push(Finding {
            severity: Health::Critical,
            code: FindingCode::PagesDamaged.into(),
            text: format!("PostgreSQL has read pages with a wrong checksum on {name}, so no join or repair copies rows from it"),
            command: format!("check the disk; then copy the database from a healthy member: pgaa-agent node reinit {name}"),
            subject: Subject::default(),
        });
    }
    plan.findings.extend(storage.is_layout_unconfirmed.then(|| Finding {
        severity: Health::Degraded,
        code: FindingCode::LayoutUnconfirmed.into(),
        text: "the server module doesn't know this PostgreSQL's reorder buffer, so it sends large transactions only at their commit".to_owned(),
        command: "pgaa-agent self-test; then upgrade pgaa, or report its output".to_owned(),
        subject: Subject::default(),
    }));
    super::consumers::add_findings(view, plan);
    plan.findings.extend(storage.failing_subscriptions.iter().map(|name| Finding {
        severity: Health::Degraded,
        code: FindingCode::SubscriptionStopped.into(),
        text: format!("the subscription {name} keeps failing, so it gets no changes and its publisher retains WAL"),
        command: "read its errors in PostgreSQL's log".to_owned(),
        subject: Subject::default(),
    }));
}

/// Reports the users' subscriptions that the agent has disabled, also on a node that has left.
pub(super) fn add_subscription_findings(view: &View<'_>, plan: &mut Plan) {
    let lifecycle = view.inputs.lifecycle;
    let has_left = lifecycle.replaced || matches!(lifecycle.stage, Stage::Leaving | Stage::Left);
    for name in &view.postgres.storage.stopped_subscriptions {
        let command = if has_left {
            format!("subscribe on a member instead; then DROP SUBSCRIPTION {name} here")
        } else {
            format!(
                "wait until this node is ready. If it stays disabled, create the tables that pgaa.stopped_subscription lists, or \
                 DROP SUBSCRIPTION {name} and subscribe again"
            )
        };
        plan.findings.push(Finding {
            severity: Health::Degraded,
            code: FindingCode::SubscriptionStopped.into(),
            text: format!(
                "the agent has disabled the subscription {name}, so its publisher retains WAL"
            ),
            command,
            subject: Subject::default(),
        });
    }
}
