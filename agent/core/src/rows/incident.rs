//! Incidents: outcomes of conflicts that leave all nodes equal, but may be wrong for the application. Only a person can
//! tell, so `status` names them until somebody decides.

use crate::finding::{Finding, FindingCode, Health, Subject};
use serde::{Deserialize, Serialize};

/// Undecided incidents by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentCounts {
    /// Rows that were removed, because a newer row has their unique value.
    pub removed: u64,
    /// Updates that were undone for the same reason.
    pub undone: u64,
    /// Rows that refer to nothing.
    pub orphan: u64,
    /// Rows that became two, because one node changed the key while another one wrote the row.
    pub split: u64,
    /// Commits of a former home that were withdrawn, and rows that missed one which could not be.
    pub late: u64,
    /// Changes of rows that were concurrent with a change of their table, and could not simply be carried over; and rows
    /// that could not be sent.
    pub set_aside: u64,
    /// Merged rows that break a constraint.
    pub merged: u64,
    /// Rows in which a repair has replaced the sum of a counter.
    pub counter: u64,
    /// Tables in which a repair has restored rows that may have been deleted.
    pub restored: u64,
    /// Tables in which writes have lost to concurrent ones, although they have row locks.
    pub conflict: u64,
}

impl IncidentCounts {
    /// The findings for `status`. An undone update is a remark: like any update that loses a conflict, it leaves its
    /// row intact.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let kinds = [
            (
                self.removed,
                Health::Degraded,
                FindingCode::RowsRemoved,
                "rows removed because a newer row has their unique value",
            ),
            (
                self.orphan,
                Health::Degraded,
                FindingCode::RowsOrphaned,
                "rows that refer to a row that doesn't exist",
            ),
            (
                self.split,
                Health::Degraded,
                FindingCode::RowsSplit,
                "rows that exist under two keys after concurrent changes",
            ),
            (
                self.late,
                Health::Degraded,
                FindingCode::LateCommits,
                "late commits of a former home that need a decision",
            ),
            (
                self.set_aside,
                Health::Degraded,
                FindingCode::RowsSetAside,
                "rows that were written while another node changed their table, or could not be sent, and need a decision",
            ),
            (
                self.merged,
                Health::Degraded,
                FindingCode::MergeViolation,
                "merged rows that break a constraint",
            ),
            (
                self.counter,
                Health::Degraded,
                FindingCode::CounterUnproven,
                "repaired rows whose counters may lack increments",
            ),
            (
                self.restored,
                Health::Degraded,
                FindingCode::RowsRestored,
                "tables with restored rows that may have been deleted on purpose",
            ),
            (
                self.conflict,
                Health::Degraded,
                FindingCode::WritesLost,
                "tables in which a write has lost to a concurrent one of another node",
            ),
            (
                self.undone,
                Health::Ok,
                FindingCode::UpdatesUndone,
                "updates undone because a newer row has their unique value",
            ),
        ];
        let present = kinds.into_iter().filter(|(count, ..)| *count > 0);
        present
            .map(|(count, severity, code, what)| Finding {
                severity,
                code: code.into(),
                text: format!("{what}: {count}"),
                command: "pgaa-agent conflict show".to_owned(),
                subject: Subject::default(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_row_needs_attention_and_an_undone_update_is_a_notice() {
        let findings = IncidentCounts {
            split: 2,
            undone: 3,
            ..IncidentCounts::default()
        }
        .findings();
        let found = findings
            .iter()
            .map(|it| (&*it.code, it.severity, it.text.chars().last()));
        let expected = [
            ("rows_split", Health::Degraded, Some('2')),
            ("updates_undone", Health::Ok, Some('3')),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
