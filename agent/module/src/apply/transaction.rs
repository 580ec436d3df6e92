//! The transaction that this worker is applying.

use super::retry::Failures;
use crate::mesh::json::Json;
use crate::mesh::mark::Mark;
use crate::rows::RowText;
use pgrx::pg_sys::{self, Oid};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::rc::Rc;

/// A qualified name, quoted where necessary.
pub type TableName = Rc<CStr>;

/// All that is known of it. Each `BEGIN` of the stream starts a new one.
#[derive(Default)]
pub struct ApplyTransaction {
    /// Where its commit record begins in the provider's WAL, and its ID there.
    pub commit_lsn: u64,
    pub xid: u32,
    /// How often earlier workers have failed at it.
    pub failures: Failures,
    /// `None` after the commit, and if the provider's module is too old.
    pub mark: Option<Mark>,
    /// Another stream has applied it, so its changes are left out.
    pub is_duplicate: bool,
    /// `None` between two messages.
    pub step: Option<Step>,
    /// Is it a [late commit](super::arrival::late_commit)? `None` until it changes a table of users.
    pub is_late: Option<bool>,
    /// How many of its changes are saved.
    pub saved: i64,
    /// The tables whose rows aren't late. They are locked, so that holds until the transaction itself changes the schema.
    pub direct: BTreeMap<TableName, Oid>,
    /// How many late rows each table has had.
    pub carried: BTreeMap<TableName, i64>,
    /// The changes that will share a subtransaction, and their size.
    pub batch: Vec<Change>,
    pub batch_bytes: usize,
    /// The conflicts that are not stored yet, and their size.
    pub records: Vec<Json>,
    pub record_bytes: usize,
    /// Has it queued rows for comparison?
    pub has_anomaly: bool,
    /// The columns that give its latest schema change its place among the others.
    pub schema_change: Option<Json>,
    /// The origin that its commit is advancing.
    pub committing: Option<u16>,
}

/// The worker's current step, for error reports.
#[derive(Clone)]
pub struct Step {
    /// `INSERT`, `UPDATE`, `DELETE` or `COMMIT`.
    pub action: &'static str,
    pub table: Option<TableName>,
}

/// A change of a user's row. An insert has no old row, and a delete no new one.
#[derive(Clone)]
pub struct Change {
    pub table: TableName,
    /// Invalid if this node has no such table.
    pub oid: Oid,
    /// Did it come through `pgaa.row_change`? Otherwise the old row has only the key.
    pub is_message: bool,
    pub old: Option<RowText>,
    /// An update lacks the large values that it has left alone.
    pub new: Option<RowText>,
}

impl Change {
    pub fn step(&self) -> Step {
        let action = match (&self.old, &self.new) {
            (None, _) => "INSERT",
            (Some(_), Some(_)) => "UPDATE",
            (Some(_), None) => "DELETE",
        };
        Step {
            action,
            table: Some(self.table.clone()),
        }
    }

    pub fn bytes(&self) -> usize {
        let values = self.old.iter().chain(&self.new).flatten();
        values
            .flat_map(|(_, value)| value)
            .map(|value| value.count_bytes())
            .sum()
    }
}

thread_local! {
    static CURRENT: RefCell<ApplyTransaction> = RefCell::default();
}

/// `work` must not call into PostgreSQL, which may call back.
pub fn with_current<T>(work: impl FnOnce(&mut ApplyTransaction) -> T) -> T {
    CURRENT.with_borrow_mut(work)
}

/// Accesses the state from callbacks, which may run during an error or while the process exits.
pub fn try_with<T>(work: impl FnOnce(&mut ApplyTransaction) -> Option<T>) -> Option<T> {
    CURRENT
        .try_with(|current| work(&mut *current.try_borrow_mut().ok()?))
        .ok()?
}

/// Starts the local transaction, unless it is open. pglogical commits it.
pub fn ensure_open() {
    // SAFETY: as pglogical's ensure_transaction().
    unsafe {
        // Since PostgreSQL 16 the rollback of a subtransaction advances the origin to this. pglogical sets it again to commit.
        pg_sys::replorigin_session_origin_lsn = 0;
        if !pg_sys::IsTransactionState() {
            let memory = pg_sys::CurrentMemoryContext;
            pg_sys::SetCurrentStatementStartTimestamp();
            pg_sys::StartTransactionCommand();
            pg_sys::CurrentMemoryContext = memory;
        }
    }
}
