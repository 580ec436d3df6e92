//! Selects the findings that a node shares, and presents those of others.

use crate::cluster::state::NodeState;
use crate::finding::{Finding, FindingCode, Health, Origin, Subject};
use crate::status::{MemberReport, StatusReport};

/// The maximum number of findings in a record. The worst come first.
pub const SHARED_MAX: usize = 8;

/// The findings of a report that its node sends. A node that joins or leaves is expected not to be ready.
#[must_use]
pub fn to_send(report: &StatusReport) -> Vec<Finding> {
    let is_sent = |finding: &&Finding| match finding.code.known() {
        Some(FindingCode::MemberProblem | FindingCode::SubscriberStuck) => false,
        Some(FindingCode::JoinProblem) => true,
        _ if report.node.state == NodeState::Ready => finding.severity > Health::Ok,
        _ => finding.severity == Health::Critical,
    };
    let sent = report.findings.iter().filter(is_sent);
    sent.take(SHARED_MAX).cloned().collect()
}

/// Every node finds these itself, in its own words.
const MESH_WIDE: [FindingCode; 13] = [
    FindingCode::BackupNoOwner,
    FindingCode::BackupOwnerGone,
    FindingCode::ClockApart,
    FindingCode::ClockOdd,
    FindingCode::ClockSource,
    FindingCode::CounterUnproven,
    FindingCode::LateCommits,
    FindingCode::RowsOrphaned,
    FindingCode::RowsRemoved,
    FindingCode::RowsRestored,
    FindingCode::RowsSplit,
    FindingCode::TableMismatch,
    FindingCode::WritesLost,
];

/// A problem of other members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberFinding<'a> {
    /// The names of the members that report it.
    pub members: Vec<&'a str>,
    /// As they report it.
    pub finding: &'a Finding,
}

/// The members' findings that `own` doesn't have; equal ones once.
#[must_use]
pub fn additional_findings<'a>(
    own: &[Finding],
    members: &'a [MemberReport],
) -> Vec<MemberFinding<'a>> {
    let mut news: Vec<MemberFinding<'a>> = Vec::new();
    for member in members {
        for finding in &member.findings {
            let is_mesh_wide = finding
                .code
                .known()
                .is_some_and(|code| MESH_WIDE.contains(&code));
            let is_same = |other: &Finding| {
                // Each node has measured another time.
                let is_same_sickness = finding.code.known() == Some(FindingCode::NodeSick)
                    && other.subject == finding.subject;
                other.code == finding.code
                    && (is_mesh_wide || is_same_sickness || other.text == finding.text)
            };
            if own.iter().any(is_same) {
                continue;
            }
            match news.iter_mut().find(|known| is_same(known.finding)) {
                Some(known) if known.members.contains(&member.name.as_str()) => {}
                Some(known) => known.members.push(&member.name),
                None => news.push(MemberFinding {
                    members: vec![&member.name],
                    finding,
                }),
            }
        }
    }
    news
}

/// Presents the other members' findings as findings of this node. They have a code of their own, because scripts act
/// locally on the others.
#[must_use]
pub fn of_members(own: &[Finding], members: &[MemberReport]) -> Vec<Finding> {
    let has_stuck = own
        .iter()
        .any(|it| it.code.known() == Some(FindingCode::SubscriberStuck));
    let is_shown = |one: &MemberFinding<'_>| {
        let code = one.finding.code.known();
        !(has_stuck
            && matches!(
                code,
                Some(FindingCode::ApplyStuck | FindingCode::SchemaWaits)
            ))
    };
    let relay = |MemberFinding { members, finding }| {
        let names = members.join(", ");
        Finding {
            severity: finding.severity,
            code: FindingCode::MemberProblem.into(),
            text: format!("{} on {names}: {}", finding.code, finding.text),
            command: format!("on {names}: {}", finding.command),
            subject: Subject {
                origin: Some(Origin {
                    code: finding.code.clone(),
                    members: members.into_iter().map(str::to_owned).collect(),
                }),
                ..finding.subject.clone()
            },
        }
    };
    additional_findings(own, members)
        .into_iter()
        .filter(is_shown)
        .map(relay)
        .collect()
}
