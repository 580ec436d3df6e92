//! Groups findings under their causes.

use crate::finding::{Finding, FindingCode as Code, Health};
use crate::status::StatusReport;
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

/// The settings whose wrong value stops replication.
const VITAL: [&str; 6] = [
    "max_active_replication_origins",
    "max_replication_slots",
    "max_wal_senders",
    "max_worker_processes",
    "shared_preload_libraries",
    "wal_level",
];

/// Findings that a node reports about itself during its outage.
const OF_ITSELF: [Code; 7] = [
    Code::ActionFailed,
    Code::BackupUnable,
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
    Code::LocksSkipped,
    Code::EdgeSlow,
    Code::EdgeWaiting,
    Code::ProviderUnreachable,
    Code::SenderFailed,
    Code::SlotRetains,
];

/// Findings that any outage may cause.
const OF_THE_MESH: [Code; 3] = [
    Code::CommitsUnsent,
    Code::CopiesMissing,
    Code::RowsUnchecked,
];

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
struct Scope<'a> {
    code: Option<Code>,
    is_critical: bool,
    /// The nodes that report it.
    at: Vec<&'a str>,
    /// The other nodes that it is about.
    about: Vec<&'a str>,
    setting: Option<&'a str>,
}

impl<'a> Scope<'a> {
    fn of(finding: &'a Finding, me: &'a str) -> Scope<'a> {
        let subject = &finding.subject;
        let names = |nodes: &'a [String]| nodes.iter().map(String::as_str).collect();
        let (code, at) = match &subject.origin {
            Some(origin) => (&origin.code, names(&origin.members)),
            None => (&finding.code, vec![me]),
        };
        Scope {
            code: code.known(),
            is_critical: finding.severity == Health::Critical,
            at,
            about: names(&subject.peers),
            setting: subject.setting.as_deref(),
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
        let is_vital = || self.setting.is_some_and(|name| VITAL.contains(&name));
        if self.has_code(&[Code::PeerUnreachable, Code::NodeSick]) {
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

    fn explains(&self, other: &Scope<'_>) -> bool {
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
        let is_symptom = self.has_code(&[Code::NodeSick])
            && (other.has_code(&[Code::NoHome])
                || other.has_code(&[Code::PeerUnreachable]) && within(&other.about, out));
        is_symptom
            || is_own && (other.has_code(&OF_ITSELF) || other.outage_rank() > self.outage_rank())
            || other.has_code(&OF_ITS_EDGES) && (is_own || within(&other.about, out))
            || other.has_code(&OF_THE_MESH)
    }
}

/// The findings of a report by cause, the worst first.
#[must_use]
pub fn of_report(report: &StatusReport) -> Vec<Cause<'_>> {
    fold_findings(&report.findings, &report.answered_by.name)
}

/// Groups the findings of the node `me` by cause, the worst first.
#[must_use]
pub fn fold_findings<'a>(findings: &'a [Finding], me: &str) -> Vec<Cause<'a>> {
    let scopes = findings.iter().map(|it| (it, Scope::of(it, me)));
    let mut all: Vec<(&Finding, Scope<'_>)> = scopes.collect();
    // Every cause comes before what it can explain.
    all.sort_by_key(|(_, it)| {
        (
            it.unavailable_nodes().is_empty(),
            !it.has_code(&[Code::NodeSick]),
            it.outage_rank(),
            !it.has_code(&EDGE_FAULTS),
        )
    });
    let mut causes: Vec<(Scope<'_>, Cause<'a>)> = Vec::new();
    for (finding, scope) in all {
        match causes.iter_mut().find(|(cause, _)| cause.explains(&scope)) {
            Some((_, cause)) => cause.consequences.push(finding),
            None => causes.push((
                scope,
                Cause {
                    finding,
                    consequences: Vec::new(),
                },
            )),
        }
    }
    let position = |cause: &Cause<'_>| findings.iter().position(|it| it == cause.finding);
    causes.sort_by_key(|(scope, cause)| {
        (
            Reverse(cause.severity()),
            scope.unavailable_nodes().is_empty(),
            position(cause),
        )
    });
    causes.into_iter().map(|(_, cause)| cause).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{Origin, Subject};
    use Health::{Critical, Degraded};

    fn folded<const N: usize>(findings: [(Health, Code, Subject); N]) -> Vec<String> {
        let findings = findings.map(|(severity, code, subject)| Finding {
            severity,
            code: code.into(),
            text: "wal_level of db1, db2 and db3 has no meaning here".to_owned(),
            command: String::new(),
            subject,
        });
        let line = |cause: Cause<'_>| {
            let all = [cause.finding].into_iter().chain(cause.consequences);
            all.map(|it| it.code.as_str()).collect::<Vec<_>>().join(" ")
        };
        fold_findings(&findings, "db1")
            .into_iter()
            .map(line)
            .collect()
    }

    fn edge_down_on(members: &[&str], provider: &str) -> (Health, Code, Subject) {
        let origin = Some(Origin {
            code: Code::EdgeDown.into(),
            members: members.iter().map(ToString::to_string).collect(),
        });
        (
            Degraded,
            Code::MemberProblem,
            Subject {
                origin,
                ..Subject::peers([provider])
            },
        )
    }

    #[test]
    fn one_wrong_line_is_one_cause() {
        let causes = folded([
            (Critical, Code::CommitsUnsent, Subject::default()),
            (Critical, Code::ModuleMissing, Subject::default()),
            (
                Critical,
                Code::SettingDrift,
                Subject::setting("shared_preload_libraries"),
            ),
            (Degraded, Code::EdgeDown, Subject::peers(["db2"])),
            edge_down_on(&["db2", "db3"], "db1"),
            (Degraded, Code::SequenceEnds, Subject::default()),
        ]);
        let first = "setting_drift module_missing commits_unsent edge_down member_problem";
        assert_eq!(causes, [first, "sequence_ends"]);
    }

    #[test]
    fn a_cause_explains_only_the_edges_of_its_own_node() {
        let causes = folded([
            (
                Critical,
                Code::SettingDrift,
                Subject::setting("archive_mode"),
            ),
            (Degraded, Code::EdgeDown, Subject::peers(["db2"])),
            (Degraded, Code::EdgeDown, Subject::peers(["db3"])),
            edge_down_on(&["db2"], "db3"),
            (Degraded, Code::PeerUnreachable, Subject::peers(["db3"])),
        ]);
        let peer = "peer_unreachable edge_down member_problem";
        assert_eq!(causes, ["setting_drift", peer, "edge_down"]);
    }
}
