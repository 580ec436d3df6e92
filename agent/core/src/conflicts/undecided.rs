//! Conflicts that `cluster.conflict_resolution` doesn't leave to the later commit: all nodes have the later row, and
//! the older one is known to the node that has written the later one.

use super::digest::KeptConflict;
use crate::ids::{Lsn, NodeId};
use crate::observed::ApplyFailure;
use crate::rows::RowValues;
use crate::status::{Finding, FindingCode, Health};
use crate::verify::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What is shown of a row at most, bytes.
const SHOWN_MAX: usize = 300;

/// One of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undecided {
    /// Its number on this node.
    pub id: i64,
    /// Who has written the older row.
    pub provider: NodeId,
    /// The transaction that did: where its commit is in that node's WAL.
    pub commit: Lsn,
    /// Its number there.
    pub xid: u32,
    /// The table's schema, unquoted.
    pub schema: String,
    /// The table, unquoted.
    pub table: String,
    /// Both, quoted where needed.
    pub quoted: String,
    /// The primary key. The log cuts long values.
    pub key: Key,
    /// Has it cut one?
    pub cut: bool,
    /// The transaction here that has written the later row.
    pub local_xid: u32,
    /// What differs in the later row, for people.
    pub later: String,
    /// What differs in the older one.
    pub older: String,
    /// The older row in full, once it was read.
    pub row: Option<RowValues>,
}

impl Undecided {
    /// From a conflict and what is shown of its rows; `None` where it is another node's, or can't be told.
    #[must_use]
    pub fn of(
        kept: &KeptConflict,
        (key, cut): (Key, bool),
        (later, older): (&Value, &Value),
    ) -> Option<Undecided> {
        let row = kept
            .conflict
            .local
            .as_ref()
            .filter(|_| kept.has_met_own_row())?;
        let relation = &kept.conflict.relation;
        let (later, older) = differing(later, older);
        Some(Undecided {
            id: 0,
            provider: kept.remote?,
            commit: kept.conflict.commit.lsn,
            xid: kept.conflict.commit.xid,
            schema: relation.schema.clone(),
            table: relation.table.clone(),
            quoted: relation.quoted.clone(),
            key,
            cut,
            local_xid: row.xid,
            later,
            older,
            row: None,
        })
    }

    /// "public.orders (5): v='b' here, v='a' from n2"
    #[must_use]
    pub fn rows(&self, provider: &str) -> String {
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

    /// What status says.
    #[must_use]
    pub fn finding(&self, provider: &str) -> Finding {
        Finding {
            severity: Health::Critical,
            code: FindingCode::ConflictUndecided.into(),
            text: format!(
                "nothing more of {provider} is applied here until you have decided a conflict: {}",
                self.rows(provider)
            ),
            command: self.command(),
        }
    }

    /// The same for this node's record.
    #[must_use]
    pub fn failure(&self, provider: &str) -> ApplyFailure {
        ApplyFailure {
            diverged: None,
            reason: format!("a conflict waits for a decision: {}", self.rows(provider)),
            command: self.command(),
            halts: true,
        }
    }
}

/// What two rows differ in: "state='paid', note='x'". All of them where their columns can't be told apart.
fn differing(one: &Value, other: &Value) -> (String, String) {
    let (Value::Object(columns), Value::Object(others)) = (one, other) else {
        return (shown(one), shown(other));
    };
    let differ = columns
        .iter()
        .filter(|(name, value)| others.get(*name) != Some(value));
    let part = |name: &str, value: Option<&Value>| match value {
        Some(value) if value.is_string() => format!("{name}='{}'", shown(value)),
        Some(_) | None => format!("{name}=null"),
    };
    let (mut left, mut right) = (Vec::new(), Vec::new());
    for (name, value) in differ {
        left.push(part(name, Some(value)));
        right.push(part(name, others.get(name)));
    }
    (cut(left.join(", ")), cut(right.join(", ")))
}

fn shown(value: &Value) -> String {
    cut(value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned))
}

fn cut(mut text: String) -> String {
    if text.len() > SHOWN_MAX {
        text.truncate(text.floor_char_boundary(SHOWN_MAX));
        text += "...";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_differs_is_shown() {
        let (one, other) = (
            json!({"id": "5", "n": null, "v": "b"}),
            json!({"id": "5", "n": "x", "v": "a"}),
        );
        let expected = ("n=null, v='b'".to_owned(), "n='x', v='a'".to_owned());
        assert_eq!(differing(&one, &other), expected);
        let long = json!("ä".repeat(10_000));
        assert!(differing(&long, &one).0.len() < 400);
    }
}
