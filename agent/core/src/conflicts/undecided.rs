//! Conflicts that `cluster.conflict_resolution` doesn't leave to the later commit: all nodes have the later row, and
//! the older one is known to the node that has written the later one.

use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::observed::ApplyFailure;
use crate::rows::RowValues;
use crate::verify::Key;
use serde::{Deserialize, Serialize};

/// One of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndecidedConflict {
    /// The conflict's number on this node.
    pub id: i64,
    /// The author of the older row.
    pub provider: NodeId,
    /// The table, quoted where needed.
    pub quoted: String,
    /// The primary key.
    pub key: Key,
    /// The transaction here that has written the later row.
    pub local_xid: u32,
    /// The differing values of the later row, for display.
    pub later: String,
    /// The differing values of the older row.
    pub older: String,
    /// The older row, as its author sent it. Empty if that was too large, and `None` from 9a1ae08.
    pub row: Option<RowValues>,
}

impl UndecidedConflict {
    /// "public.orders (5): v='b' here, v='a' from n2"
    #[must_use]
    pub fn describe_rows(&self, provider: &str) -> String {
        format!(
            "{} ({}): {} here, {} from {provider}",
            self.quoted,
            self.key.join(", "),
            self.later,
            self.older
        )
    }

    fn command(&self) -> String {
        let id = self.id;
        format!(
            "pgaa-agent conflict decide {id} keep-local; or: pgaa-agent conflict decide {id} apply-remote"
        )
    }

    /// The finding for `status`.
    #[must_use]
    pub fn finding(&self, provider: &str) -> Finding {
        Finding {
            severity: Health::Critical,
            code: FindingCode::ConflictUndecided.into(),
            text: format!(
                "nothing more of {provider} is applied here until you have decided a conflict: {}",
                self.describe_rows(provider)
            ),
            command: self.command(),
            subject: Subject::default(),
        }
    }

    /// The conflict as a failure in this node's record.
    #[must_use]
    pub fn failure(&self, provider: &str) -> ApplyFailure {
        ApplyFailure {
            diverged: None,
            reason: format!(
                "a conflict waits for a decision: {}",
                self.describe_rows(provider)
            ),
            command: self.command(),
            halts: true,
        }
    }
}
