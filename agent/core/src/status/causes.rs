//! Groups findings under their causes.
//!
//! Findings of other versions arrive as text, so the nodes that one is about are recognised by their names.

use crate::finding::{Finding, FindingCode as Code, Health};
use crate::status::{StatusReport, shared};
use std::cmp::Reverse;

/// A finding, and those that end with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause<'a> {
    /// The cause.
    pub finding: &'a Finding,
    /// The findings that follow from it.
    pub consequences: Vec<&'a Finding>,
}

impl Cause<'_> {
    /// The worst of them.
    #[must_use]
    pub fn severity(&self) -> Health {
        let all = self.consequences.iter().map(|it| it.severity);
        all.fold(self.finding.severity, Health::max)
    }
}

/// Findings that take a node out of replication if they are critical. Each explains those after it.
const OUTAGES: [Code; 6] = [
    Code::Standby,
    Code::SettingDrift,
    Code::ModuleMissing,
    Code::TokenRefused,
    Code::RestoreFailed,
    Code::NotReady,
];

/// Only a wrong value of these stops replication.
const VITAL: [&str; 6] = [
    "max_active_replication_origins ",
    "max_replication_slots ",
    "max_wal_senders ",
    "max_worker_processes ",
    "shared_preload_libraries ",
    "wal_level ",
];

/// Findings that a node reports about itself during its outage.
const OF_ITSELF: [Code; 8] = [
    Code::ActionFailed,
    Code::BackupUnable,
    Code::ConflictLogGap,
    Code::ConflictLogOff,
    Code::InsertsOnly,
    Code::JobFailing,
    Code::RestartPending,
    Code::SchemaRefused,
];

/// Findings about the edges of an unavailable node, which name it.
const OF_ITS_EDGES: [Code; 9] = [
    Code::BackupOwnerGone,
    Code::EdgeDown,
    Code::EdgeRelayed,
    Code::EdgeSlow,
    Code::EdgeWaiting,
    Code::ProviderUnreachable,
    Code::RowsUnchecked,
    Code::SenderFailed,
    Code::SlotRetains,
];

/// Findings that any outage may cause.
const OF_THE_MESH: [Code; 2] = [Code::CommitsUnsent, Code::CopiesMissing];

/// Findings that explain why one edge is down or slow.
const EDGE_FAULTS: [Code; 8] = [
    Code::ApplyBlocked,
    Code::ApplyStuck,
    Code::LargeTransaction,
    Code::SpoolFull,
    Code::ProviderUnreachable,
    Code::SchemaWaits,
    Code::SenderBlocked,
    Code::SenderFailed,
];

/// A finding as the nodes that have it report it.
struct Subject<'a> {
    code: Option<Code>,
    is_critical: bool,
    /// The nodes that report it.
    at: Vec<&'a str>,
    /// The other nodes that its text names.
    about: Vec<&'a str>,
    text: &'a str,
}

impl<'a> Subject<'a> {
    fn of(finding: &'a Finding, me: &'a str, nodes: &[&'a str]) -> Subject<'a> {
        let (code, at, text) = match shared::split_member_finding(finding) {
            Some((code, at, text)) => (Some(code), at, text),
            None => (finding.code.known(), vec![me], finding.text.as_str()),
        };
        let words = || text.split(|c: char| !c.is_alphanumeric() && c != '-');
        let is_named = |node: &&str| !at.contains(node) && words().any(|word| word == *node);
        Subject {
            code,
            is_critical: finding.severity == Health::Critical,
            about: nodes.iter().copied().filter(is_named).collect(),
            at,
            text,
        }
    }

    fn has_code(&self, codes: &[Code]) -> bool {
        self.code.is_some_and(|code| codes.contains(&code))
    }

    fn outage_rank(&self) -> Option<usize> {
        OUTAGES.iter().position(|code| self.code == Some(*code))
    }

    /// The nodes that it takes out of replication.
    fn unavailable_nodes(&self) -> &[&'a str] {
        let is_vital = || VITAL.iter().any(|name| self.text.starts_with(name));
        if self.has_code(&[Code::PeerUnreachable]) {
            &self.about
        } else if self.is_critical
            && self.has_code(&OUTAGES)
            && (!self.has_code(&[Code::SettingDrift]) || is_vital())
        {
            &self.at
        } else {
            &[]
        }
    }

    fn explains(&self, other: &Subject<'_>) -> bool {
        let out = self.unavailable_nodes();
        let within = |nodes: &[&str], all: &[&str]| {
            !nodes.is_empty() && nodes.iter().all(|it| all.contains(it))
        };
        if out.is_empty() {
            return self.has_code(&EDGE_FAULTS)
                && other.has_code(&[Code::EdgeDown, Code::EdgeSlow])
                && within(&other.at, &self.at)
                && within(&other.about, &self.about);
        }
        let is_own = within(&other.at, out);
        is_own && (other.has_code(&OF_ITSELF) || other.outage_rank() > self.outage_rank())
            || other.has_code(&OF_ITS_EDGES) && (is_own || within(&other.about, out))
            || other.has_code(&OF_THE_MESH)
    }
}

/// The findings of a report by cause, the worst first.
#[must_use]
pub fn of_report(report: &StatusReport) -> Vec<Cause<'_>> {
    let members = report.members.iter().chain(&report.witnesses);
    let nodes: Vec<&str> = members.map(|it| it.name.as_str()).collect();
    fold_findings(&report.findings, &report.answered_by.name, &nodes)
}

/// The same for the findings of the node `me` in a mesh of these nodes.
#[must_use]
pub fn fold_findings<'a>(findings: &'a [Finding], me: &str, nodes: &[&str]) -> Vec<Cause<'a>> {
    let subjects = findings.iter().map(|it| (it, Subject::of(it, me, nodes)));
    let mut all: Vec<(&Finding, Subject<'_>)> = subjects.collect();
    // Every cause comes before what it can explain.
    all.sort_by_key(|(_, it)| {
        (
            it.unavailable_nodes().is_empty(),
            it.outage_rank(),
            !it.has_code(&EDGE_FAULTS),
        )
    });
    let mut causes: Vec<(Subject<'_>, Cause<'a>)> = Vec::new();
    for (finding, subject) in all {
        match causes
            .iter_mut()
            .find(|(cause, _)| cause.explains(&subject))
        {
            Some((_, cause)) => cause.consequences.push(finding),
            None => causes.push((
                subject,
                Cause {
                    finding,
                    consequences: Vec::new(),
                },
            )),
        }
    }
    let position = |cause: &Cause<'_>| findings.iter().position(|it| it == cause.finding);
    causes.sort_by_key(|(subject, cause)| {
        (
            Reverse(cause.severity()),
            subject.unavailable_nodes().is_empty(),
            position(cause),
        )
    });
    causes.into_iter().map(|(_, cause)| cause).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Health::{Critical, Degraded};

    fn folded(findings: &[(Health, Code, &str)]) -> Vec<String> {
        let finding = |&(severity, code, text): &(Health, Code, &str)| Finding {
            severity,
            code: code.into(),
            text: text.to_owned(),
            command: String::new(),
        };
        let findings: Vec<Finding> = findings.iter().map(finding).collect();
        let line = |cause: Cause<'_>| {
            let all = [cause.finding].into_iter().chain(cause.consequences);
            all.map(|it| it.code.as_str()).collect::<Vec<_>>().join(" ")
        };
        let causes = fold_findings(&findings, "db1", &["db1", "db2", "db3"]);
        causes.into_iter().map(line).collect()
    }

    #[test]
    fn one_wrong_line_is_one_cause() {
        let causes = folded(&[
            (
                Critical,
                Code::CommitsUnsent,
                "the commits of db1 reach no other node",
            ),
            (
                Critical,
                Code::ModuleMissing,
                "PostgreSQL runs without the server module",
            ),
            (
                Critical,
                Code::SettingDrift,
                "shared_preload_libraries is x",
            ),
            (Degraded, Code::EdgeDown, "changes of db2 don't arrive"),
            (
                Degraded,
                Code::MemberProblem,
                "edge_down on db2, db3: changes of db1 don't arrive",
            ),
            (Degraded, Code::SequenceEnds, "few values are left"),
        ]);
        let first = "setting_drift module_missing commits_unsent edge_down member_problem";
        assert_eq!(causes, [first, "sequence_ends"]);
    }

    #[test]
    fn a_cause_explains_only_the_edges_of_its_own_node() {
        let causes = folded(&[
            (Critical, Code::SettingDrift, "archive_mode is off"),
            (Degraded, Code::EdgeDown, "changes of db2 don't arrive"),
            (Degraded, Code::EdgeDown, "changes of db3 don't arrive"),
            (
                Degraded,
                Code::MemberProblem,
                "edge_down on db2: changes of db3 don't arrive",
            ),
            (Degraded, Code::PeerUnreachable, "db3 doesn't answer"),
        ]);
        let peer = "peer_unreachable edge_down member_problem";
        assert_eq!(causes, ["setting_drift", peer, "edge_down"]);
    }
}
