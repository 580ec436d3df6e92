//! Explains in `status` what will happen to an unreachable member.

use super::{View, reach_of, slots};
use crate::cluster::reachability::Reach;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::quorum::is_majority;

pub(super) fn absence_finding(view: &View<'_>, member: NodeId) -> Finding {
    let name = view.roster.name_of(member);
    let everyone = view.roster.everyone();
    let down = everyone
        .iter()
        .filter(|it| reach_of(view.inputs, **it) == Reach::Down);
    let has_majority = is_majority(everyone.len().saturating_sub(down.count()), everyone.len());
    let fate = if slots::is_lost(view, member) {
        "this node no longer retains WAL for it, so it is resynchronised when it is back"
    } else {
        "replication with it resumes if it is back before the WAL that is retained for it fills its budget"
    };
    let membership = match view.inputs.policy.replace_after.filter(|_| has_majority) {
        Some(after) => format!(
            "After {} s of silence, the next new machine replaces it",
            after.as_secs()
        ),
        None => "It stays a member until you remove or replace it".to_owned(),
    };
    let removal = if has_majority {
        format!(
            "start a new machine with node.replaces = \"{name}\", or pgaa-agent node remove {name}"
        )
    } else {
        format!(
            "pgaa-agent node remove {name} --force, because no majority answers; see lost-majority.md"
        )
    };
    Finding {
        severity: Health::Degraded,
        code: FindingCode::PeerUnreachable.into(),
        text: format!("{name} does not answer; {fate}. {membership}"),
        command: format!("start {name} again; if it is lost for good, {removal}"),
        subject: Subject::peers([name]),
    }
}
