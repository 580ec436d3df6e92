//! Conflicts, and transactions that can't be applied: see `docs/design/conflicts.md`.
//!
//! The server module finds both. Must not know SQL or nodes' names.

pub mod report;
pub mod stuck;
pub mod undecided;
pub mod way;

use crate::ids::Lsn;
use serde::{Deserialize, Serialize};

/// The transaction that was being applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// Where its commit record begins in the provider's WAL.
    pub lsn: Lsn,
    /// Its number there.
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
pub struct Failure {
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
    /// Its detail: "Key (email)=(x) already exists."
    pub detail: String,
    /// What was being applied ("INSERT"), where the context says so.
    pub action: Option<String>,
    /// The table, as its own node calls it and unquoted, where the context names one.
    pub relation: Option<String>,
    /// The transaction, where there was one.
    pub commit: Option<Commit>,
    /// The schema changes that its provider had, if this node had others: `docs/design/late-rows.md`.
    pub schema_version: Option<String>,
}
