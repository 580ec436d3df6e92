//! Findings: the problems and notices that every subject can report.

mod code;
mod stable;
mod subject;

pub use code::{FindingCode, ReportedCode};
pub use subject::{Origin, Subject};

use serde::{Deserialize, Serialize};

/// How well it goes, as one word; the exit code of `status` follows from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// All is as it should be: exit code 0.
    Ok,
    /// The node works, but needs attention: exit code 1.
    Degraded,
    /// An operator has to act now: exit code 2.
    Critical,
}

/// An awaited condition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WaitingOn {
    /// A stable word for programs: "peers", "promise", "postgres", "slot", "clock".
    pub kind: String,
    /// The explanation, which ends with the next step if there is one.
    pub text: String,
}

impl WaitingOn {
    /// Makes one.
    #[must_use]
    pub fn new(kind: &str, text: impl Into<String>) -> WaitingOn {
        WaitingOn {
            kind: kind.to_owned(),
            text: text.into(),
        }
    }
}

/// A problem or notice for the operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// How serious; `Health::Ok` is a remark.
    pub severity: Health,
    /// The finding's stable code.
    pub code: ReportedCode,
    /// The description for the operator.
    pub text: String,
    /// The command that helps; never empty.
    pub command: String,
    /// The nodes or the setting that the finding is about.
    #[serde(default, skip_serializing_if = "Subject::is_empty")]
    pub subject: Subject,
}
