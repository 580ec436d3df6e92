//! The subject of a finding, for code that must not depend on its text.

use super::ReportedCode;
use serde::{Deserialize, Serialize};

/// The facts by which findings are grouped under their causes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Subject {
    /// The names of the other nodes that are missing, or whose changes don't arrive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
    /// The PostgreSQL setting that has a wrong value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
    /// Present if the finding repeats one of other members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

/// The members that report a finding, and its code there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The finding's code on those members.
    pub code: ReportedCode,
    /// The members' names.
    pub members: Vec<String>,
}

impl Subject {
    /// The subject of a finding about other nodes.
    #[must_use]
    pub fn peers(names: impl IntoIterator<Item = impl Into<String>>) -> Subject {
        Subject {
            peers: names.into_iter().map(Into::into).collect(),
            ..Subject::default()
        }
    }

    /// The subject of a finding about a PostgreSQL setting.
    #[must_use]
    pub fn setting(name: &str) -> Subject {
        Subject {
            setting: Some(name.to_owned()),
            ..Subject::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Subject::default()
    }
}
