//! Another node's statement runs at its author's time, so that `now()`, `CURRENT_DATE` and `'today'` have the same value.

use crate::pg;
use pgrx::pg_sys::{self, SubTransactionId, TimestampTz};
use std::cell::Cell;
use std::ffi::CStr;

/// The entry among a statement's settings.
pub const SETTING: &CStr = c"pgaa.clock";

/// The starts of the transaction and of the statement.
type Starts = [TimestampTz; 2];

thread_local! {
    /// This process's own times, and the subtransaction that has replaced them.
    static OWN: Cell<Option<(Starts, SubTransactionId)>> = const { Cell::new(None) };
}

pub fn settings_entry() -> Vec<u8> {
    let [transaction, statement] = start_times();
    let value = format!("={transaction} {statement}");
    [SETTING.to_bytes(), value.as_bytes()].concat()
}

/// Takes the value of an [`settings_entry`] until [`restore_times`].
pub fn adopt_times(value: &[u8]) {
    let value = String::from_utf8_lossy(value);
    let mut times = value.split(' ').flat_map(str::parse);
    if let (Some(transaction), Some(statement)) = (times.next(), times.next()) {
        OWN.set(OWN.get().or(Some((start_times(), pg::subtransaction_id()))));
        set_start_times([transaction, statement]);
    }
}

pub fn restore_times() {
    if let Some((own, _)) = OWN.take() {
        set_start_times(own);
    }
}

pub fn on_rollback(ended: SubTransactionId) {
    if OWN.get().is_some_and(|(_, adopted)| adopted >= ended) {
        restore_times();
    }
}

fn start_times() -> Starts {
    // SAFETY: both read a variable of this process.
    unsafe {
        [
            pg_sys::GetCurrentTransactionStartTimestamp(),
            pg_sys::GetCurrentStatementStartTimestamp(),
        ]
    }
}

fn set_start_times([transaction, statement]: Starts) {
    // SAFETY: sets two variables of this process. The function asserts that a parallel worker calls it.
    unsafe {
        let worker = pg_sys::ParallelWorkerNumber;
        pg_sys::ParallelWorkerNumber = 0;
        pg_sys::SetParallelStartTimestamps(transaction, statement);
        pg_sys::ParallelWorkerNumber = worker;
    }
}
