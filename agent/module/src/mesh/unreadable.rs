//! Lets the mesh's decoding pass a row whose values have no text. Otherwise it would end at that row for good.
//!
//! PostgreSQL stores such values: a `bytea` whose hex form exceeds 1 GB, or a row of a type that was altered meanwhile.
//! A WAL sender reports the row to its subscriber instead (`apply/arrival/unreadable.rs`).

use super::{own_deletes, worker};
use crate::pg::Relation;
use pgrx::pg_sys::panic::CaughtError;
use pgrx::pg_sys::{self, LogicalDecodingContext, ReorderBufferChange, ReorderBufferTXN};
use pgrx::{PgSqlErrorCode, PgTryBuilder, pg_guard};
use std::ptr::{fn_addr_eq, null_mut};

/// The arguments of an output plug-in's callback for a change.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct DecodedChange {
    pub context: *mut LogicalDecodingContext,
    pub transaction: *mut ReorderBufferTXN,
    pub table: pg_sys::Relation,
    pub change: *mut ReorderBufferChange,
}

/// The output plug-in's change callback.
pub type WriteChange = unsafe extern "C-unwind" fn(
    *mut LogicalDecodingContext,
    *mut ReorderBufferTXN,
    pg_sys::Relation,
    *mut ReorderBufferChange,
);

/// The classes of SQLSTATE that an output function raises for a value, whenever it is called.
const LASTING_CLASSES: [&[u8; 2]; 5] = [b"0A", b"22", b"42", b"54", b"55"];

static mut NEXT: Option<WriteChange> = None;

/// Calls the callback. Returns its error if the row is unreadable.
///
/// # Safety
///
/// The arguments must be those that PostgreSQL has passed for a change.
pub unsafe fn try_write(write: WriteChange, decoded: DecodedChange) -> Result<(), String> {
    let DecodedChange {
        context,
        transaction,
        table,
        change,
    } = decoded;
    // SAFETY: the table is open.
    let is_users = || unsafe { Relation::from_ptr(table) }.schema() != worker::own_schema();
    // SAFETY: passes the call on. Such an error leaves no lock held, and decoding ends by a rollback, which releases all
    // else. The next message replaces the unfinished one.
    let attempt = || unsafe {
        pg_sys::ffi::pg_guard_ffi_boundary(|| write(context, transaction, table, change));
        Ok(())
    };
    PgTryBuilder::new(attempt)
        .catch_others(|error| match &error {
            CaughtError::PostgresError(report)
                if is_lasting(report.sql_error_code()) && is_users() =>
            {
                Err(report.message().to_owned())
            }
            _ => error.rethrow(),
        })
        .execute()
}

/// Makes `test_decoding` print such a row as `(no-tuple-data)`. Call it for each record in the agent's sessions.
pub fn guard_callbacks(callbacks: &mut pg_sys::OutputPluginCallbacks) {
    let ours: WriteChange = write_what_is_readable;
    if callbacks.change_cb.is_some_and(|it| !fn_addr_eq(it, ours)) {
        // SAFETY: a variable of this process, which decodes with one plug-in at a time.
        unsafe { NEXT = callbacks.change_cb.replace(ours) };
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn write_what_is_readable(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    table: pg_sys::Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: the plug-in only reads the change, so it takes a copy. It allows for missing rows.
    unsafe {
        let Some(next) = NEXT else { return };
        let mut change = *change;
        let change = &raw mut change;
        let decoded = DecodedChange {
            context,
            transaction,
            table,
            change,
        };
        if !own_deletes::select_change(decoded) || try_write(next, decoded).is_ok() {
            return;
        }
        (*change).data.tp.newtuple = null_mut();
        if try_write(next, decoded).is_ok() {
            return;
        }
        (*change).data.tp.oldtuple = null_mut();
        pg_sys::ffi::pg_guard_ffi_boundary(|| next(context, transaction, table, change));
    }
}

/// `palloc()` refuses more than 1 GB with an internal error.
fn is_lasting(code: PgSqlErrorCode) -> bool {
    let class = [0, 6].map(|shift| b'0' + (code as u32 >> shift & 0x3f) as u8);
    code == PgSqlErrorCode::ERRCODE_INTERNAL_ERROR
        || (LASTING_CLASSES.contains(&&class) && code != PgSqlErrorCode::ERRCODE_LOCK_NOT_AVAILABLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_would_recur_are_lasting() {
        assert!(is_lasting(PgSqlErrorCode::ERRCODE_PROGRAM_LIMIT_EXCEEDED));
        assert!(is_lasting(PgSqlErrorCode::ERRCODE_DATATYPE_MISMATCH));
        assert!(!is_lasting(PgSqlErrorCode::ERRCODE_OUT_OF_MEMORY));
        assert!(!is_lasting(PgSqlErrorCode::ERRCODE_QUERY_CANCELED));
        assert!(!is_lasting(PgSqlErrorCode::ERRCODE_DATA_CORRUPTED));
    }
}
