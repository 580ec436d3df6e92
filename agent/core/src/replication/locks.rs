//! The section of the status on row locks. The server module takes the locks: see `docs/design/row-locks.md`.

use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A member that returns stays absent until both nodes have caught up. An absence is reported only after this time.
const ABSENCE_MAX: Duration = Duration::from_secs(30);

/// Row locks across the nodes, as one node sees them. The counts are since its lock worker's start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocksReport {
    /// The state of each other server, as this node sees it.
    pub peers: Vec<LockPeer>,
    /// The number of this node's sessions that wait for a lock.
    pub waiting: u64,
    /// The longest of these waits.
    pub waits: Vec<LockWait>,
    /// The tables with the most requests.
    pub tables: Vec<TableTraffic>,
    /// The requests for other nodes' rows.
    pub requests: u64,
    /// The total time that this node's sessions have waited.
    pub wait_ms: u64,
    /// This node's transactions that have failed in a deadlock between nodes.
    pub deadlocks: u64,
}

/// Another server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockPeer {
    /// Its name.
    pub node: String,
    /// "present", "absent", "returning" or "catching_up".
    pub state: String,
}

/// A session that waits for a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWait {
    /// Its process.
    pub pid: i32,
    /// "row", "value", "reference", "table", "advisory" or "serializable".
    pub kind: String,
    /// The schema of the lock's table; empty if it has none.
    pub schema: String,
    /// The name of the lock's table.
    pub table: String,
    /// How long it has waited.
    pub wait_ms: u64,
    /// "asking", "applying" or "catching_up".
    pub state: String,
    /// The node that it is asking.
    pub granter: Option<String>,
    /// The processes that it waits for. Those of other nodes are known after half a second.
    pub blockers: Vec<LockBlocker>,
}

/// A process of any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockBlocker {
    /// The name of its node.
    pub node: String,
    /// 0 stands for that node's apply workers, and -1 for a prepared transaction.
    pub pid: i32,
}

/// The requests for one kind of locks in one table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableTraffic {
    /// As in [`LockWait`].
    pub kind: String,
    /// The table's schema.
    pub schema: String,
    /// Its name.
    pub table: String,
    /// The number of requests.
    pub requests: u64,
    /// The time that sessions have waited for its rows.
    pub wait_ms: u64,
    /// The deadlocks among these waits.
    pub deadlocks: u64,
}

impl LocksReport {
    /// Replaces each node's identifier with its name.
    #[must_use]
    pub fn with_names(mut self, names: &BTreeMap<String, String>) -> LocksReport {
        let waits = self.waits.iter_mut().flat_map(|it| {
            it.blockers
                .iter_mut()
                .map(|it| &mut it.node)
                .chain(&mut it.granter)
        });
        for node in self.peers.iter_mut().map(|it| &mut it.node).chain(waits) {
            *node = names.get(node).unwrap_or(node).clone();
        }
        self.peers.sort_by(|one, other| one.node.cmp(&other.node));
        self
    }
}

/// The members that answer the agent but are absent for the row locks, and since when each has been.
#[derive(Debug, Default)]
pub struct SkippedMembers(BTreeMap<String, Mono>);

impl SkippedMembers {
    /// One finding for each member that has been absent for too long. A member that doesn't answer already has another finding.
    pub fn findings(
        &mut self,
        peers: &[LockPeer],
        answers: impl Fn(&str) -> bool,
        now: Mono,
    ) -> Vec<Finding> {
        let skipped = peers
            .iter()
            .filter(|it| it.state == "absent" && answers(&it.node));
        self.0 = skipped
            .map(|it| {
                (
                    it.node.clone(),
                    self.0.get(&it.node).copied().unwrap_or(now),
                )
            })
            .collect();
        let finding = |(name, _): (&String, &Mono)| Finding {
            severity: Health::Degraded,
            code: FindingCode::LocksSkipped.into(),
            text: format!(
                "row locks don't hold between this node and {name}, so the later of two updates of a row wins"
            ),
            command: "pgaa-agent locks; the other findings name the cause".to_owned(),
            subject: Subject::peers([name]),
        };
        self.0
            .iter()
            .filter(|(_, since)| now.since(**since) >= ABSENCE_MAX)
            .map(finding)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_absence_of_a_member_that_answers_is_reported() {
        let mut skipped = SkippedMembers::default();
        let mut codes = |state: &str, answers: bool, at_s: u64| {
            let peers = [LockPeer {
                node: "b".to_owned(),
                state: state.to_owned(),
            }];
            let findings = skipped.findings(&peers, |_| answers, Mono(at_s * 1000));
            findings
                .iter()
                .map(|it| it.code.to_string())
                .collect::<String>()
        };
        let steps = [
            ("absent", false, 0),
            ("absent", true, 40),
            ("absent", true, 70),
            ("present", true, 71),
            ("absent", true, 72),
        ];
        assert_eq!(
            steps.map(|(state, answers, at)| codes(state, answers, at)),
            ["", "", "locks_skipped", "", ""]
        );
    }
}
