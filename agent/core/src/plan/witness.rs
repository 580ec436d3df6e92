//! The plan of a witness, which has no server, and what all nodes report about one.

use super::{Inputs, Plan, reach_of};
use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::JoinPhase;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::plan::action::Action;

pub(super) fn advance_stage(inputs: &Inputs<'_>, plan: &mut Plan) {
    let Some(roster) = inputs
        .roster
        .filter(|_| inputs.lifecycle.quarantined.is_none())
    else {
        return;
    };
    plan.actions.extend(match inputs.lifecycle.stage {
        Stage::Single | Stage::Left => None,
        _ if roster.tombstones.contains_key(&inputs.me) => Some(Action::FinishLeaving),
        Stage::Founding | Stage::Joining(JoinPhase::Checking) => Some(Action::DeclareReady),
        Stage::Joining(_) => Some(Action::StartJoin),
        Stage::Leaving => Some(Action::AnnounceLeaving { unsettled: false }),
        Stage::Ready | Stage::Resyncing => None,
    });
}

/// No edge shows that a witness is down, and a witness has none that would show it of a member.
pub(super) fn add_findings(inputs: &Inputs<'_>, plan: &mut Plan) {
    let Some(roster) = inputs
        .roster
        .filter(|_| inputs.lifecycle.stage == Stage::Ready)
    else {
        return;
    };
    let is_silent = |node: &_| {
        (inputs.policy.is_witness || roster.is_witness(*node))
            && reach_of(inputs, *node) == Reach::Down
    };
    for node in roster.everyone().into_iter().filter(is_silent) {
        let name = roster.name_of(node);
        plan.findings.push(Finding {
            severity: Health::Degraded,
            code: FindingCode::PeerUnreachable.into(),
            text: format!("{name} does not answer, and its vote is missing"),
            command: format!(
                "start {name} again; if it is lost for good, start a new machine with node.replaces = \"{name}\", \
                 or pgaa-agent node remove {name}"
            ),
            subject: Subject::peers([name]),
        });
    }
}
