//! Conflicts, and transactions that can't be applied: see `docs/design/conflicts.md`.
//!
//! The server module finds both. Must not know SQL or nodes' names.

pub mod remedy;
pub mod report;
pub mod stuck;
pub mod undecided;

use crate::ids::Lsn;
use crate::rows::RowValues;
use serde::{Deserialize, Serialize};

/// The transaction that was being applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// Where its commit record begins in the provider's WAL.
    pub lsn: Lsn,
    /// The transaction's ID on the provider.
    pub xid: u32,
    /// When its author committed it, microseconds since 1970.
    pub at_us: i64,
    /// The number that its author's origin has here.
    pub origin: u32,
    /// If the provider only relays it: where it ends in its author's WAL.
    pub relayed_end: Option<Lsn>,
}

/// An apply worker that gave up, and will try the same again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerFailure {
    /// When, microseconds since 1970.
    pub logged: i64,
    /// pglogical's number of the subscription.
    pub subscription: u32,
    /// The number that the subscription's origin has here.
    pub stream_origin: u32,
    /// SQLSTATE.
    pub sqlstate: String,
    /// The server's words.
    pub message: String,
    /// The error's detail: "Key (email)=(x) already exists."
    pub detail: String,
    /// The operation that was being applied ("INSERT").
    pub action: Option<String>,
    /// The table, as its own node calls it.
    pub relation: Option<String>,
    /// The transaction, where there was one.
    pub commit: Option<Commit>,
    /// How often the transaction has failed.
    #[serde(default)]
    pub attempts: u32,
    /// Does the next worker start at once, and write its rows one by one?
    #[serde(default)]
    pub is_retried_at_once: bool,
    /// The columns that order the transaction's latest schema change among the others.
    pub schema_change: Option<RowValues>,
}

impl WorkerFailure {
    /// Has a statement or a row of the mesh itself failed, which no node may miss?
    #[must_use]
    pub fn is_of_mesh(&self) -> bool {
        match &self.relation {
            Some(table) => table.starts_with("pgaa."),
            None => self.schema_change.is_some(),
        }
    }
}
