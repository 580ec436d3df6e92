//! Streams that have stopped at another member. Every node reports it: the changes' author retains WAL for them, and
//! its operator may be able to help.

use super::{Plan, View, reach_of};
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeReport, EdgeState, NodeRecord};
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;

/// Findings about members that can't apply the changes of others. What a member said last that doesn't
/// answer is no news.
pub(super) fn add_findings(view: &View<'_>, plan: &mut Plan) {
    let me = view.inputs.me;
    let others = view.roster.records.values().filter(|r| r.node != me);
    for record in others.filter(|record| reach_of(view.inputs, record.node) != Reach::Down) {
        let stopped = record.edges.iter().filter(|(_, edge)| is_stuck(edge));
        let findings =
            stopped.map(|(provider, edge)| subscriber_stuck(view, record, *provider, edge));
        plan.findings.extend(findings);
    }
}

fn is_stuck(edge: &EdgeReport) -> bool {
    let stands_still = matches!(edge.state, EdgeState::Down | EdgeState::Connecting);
    stands_still && !edge.command.is_empty()
}

fn subscriber_stuck(
    view: &View<'_>,
    record: &NodeRecord,
    provider: NodeId,
    edge: &EdgeReport,
) -> Finding {
    let whose = if provider == view.inputs.me {
        "this node, which retains its WAL for it".to_owned()
    } else {
        view.roster.name_of(provider)
    };
    Finding {
        severity: Health::Critical,
        code: FindingCode::SubscriberStuck.into(),
        text: format!(
            "{} can't apply the changes of {whose}: {}",
            record.name, edge.detail
        ),
        command: format!("{}, on {}", edge.command, record.name),
        subject: Subject::default(),
    }
}
