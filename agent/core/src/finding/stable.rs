//! The names that five codes have in the metric `pgaa_problems`, and in messages to peers.
//!
//! Alerts select by the metric's label, and agents of 0.6.0 send and expect the same names.

use super::FindingCode::{
    ClusterSplit, RowNotRepaired, SlotRecreated, StatementFailed, TableMismatch,
};
use super::{FindingCode, ReportedCode};

const STABLE_NAMES: [(FindingCode, &str); 5] = [
    (ClusterSplit, "parted"),
    (RowNotRepaired, "row_not_mended"),
    (SlotRecreated, "slot_made_anew"),
    (StatementFailed, "index_failed"),
    (TableMismatch, "table_parted"),
];

impl ReportedCode {
    /// The code's name in the label of `pgaa_problems`, and in messages to peers.
    #[must_use]
    pub fn stable_name(&self) -> &str {
        let known = self.known();
        let row = STABLE_NAMES.iter().find(|(code, _)| Some(*code) == known);
        row.map_or(self.as_str(), |(_, name)| name)
    }

    /// The inverse of [`ReportedCode::stable_name`].
    #[must_use]
    pub fn from_stable_name(name: String) -> ReportedCode {
        let row = STABLE_NAMES.iter().find(|(_, stable)| *stable == name);
        row.map_or(ReportedCode::new(name), |(code, _)| (*code).into())
    }
}
