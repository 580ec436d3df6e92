//! Counts an anomaly if a replicated delete may have left rows that refer to nothing. The agents then look for them.

use super::{order, transaction};
use crate::mesh::{anomalies, worker};
use crate::rows::references;
use pgrx::pg_sys::Oid;

/// Call it when a row is deleted or gets another key, in a table that a foreign key refers to.
pub fn note_removed_key(table: Oid) {
    if worker::applies_for_mesh() {
        transaction::with(|current| current.referenced.insert(table.into()));
    } else {
        anomalies::note();
    }
}

/// Call it before the commit.
pub fn check() {
    let tables = transaction::with(|current| std::mem::take(&mut current.referenced));
    let is_doubtful = |table: Oid| {
        order::seen_position(0).is_none_or(|seen| references::has_writes_after(table, seen))
    };
    if tables.into_iter().map(Oid::from).any(is_doubtful) {
        anomalies::note();
    }
}
