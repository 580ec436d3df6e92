//! Operators' requests about incidents.

use pgaa_core::rows::RowValues;
use serde::{Deserialize, Serialize};

/// Shows or decides incidents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentAct {
    /// Shows one in full, or lists all.
    Show(Option<i64>),
    /// Leaves the rows of one, or of all, as they are.
    Accept(Option<i64>),
    /// Writes the lost version back, with these values changed.
    Restore(i64, RowValues),
    /// Makes the rows that refer to the lost row refer to the one that stayed.
    Merge(i64),
    /// Decides all incidents of a group alike.
    DecideAll(Decision, IncidentGroup),
}

/// The decision for each incident of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// As [`IncidentAct::Accept`].
    Accept,
    /// As [`IncidentAct::Restore`], with the values that were lost.
    Restore,
    /// As [`IncidentAct::Merge`].
    Merge,
}

/// The incidents of a table and of a kind. `None` stands for all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IncidentGroup {
    /// As `conflict show` prints it, or without the schema `public`.
    pub table: Option<String>,
    /// As in `pgaa.incident`.
    pub kind: Option<String>,
}
