//! Catches errors, as an `EXCEPTION` block of PL/pgSQL does.

use super::scratch::Scratch;
use pgrx::pg_sys::panic::{self, ErrorReport};
use pgrx::{PgLogLevel, PgSqlErrorCode, PgTryBuilder, pg_sys};
use std::ffi::c_int;
use std::panic::AssertUnwindSafe;
use std::ptr::null;

/// The function that reports the errors of PL/pgSQL's `RAISE`.
pub const RAISE: &str = "exec_stmt_raise";

/// An error that is not being raised. A code that PostgreSQL doesn't define becomes that of an internal error.
pub struct CaughtError {
    pub code: PgSqlErrorCode,
    pub message: String,
    pub detail: String,
    /// Does it come from a `RAISE`, which can give it any code?
    pub is_raised: bool,
}

impl CaughtError {
    pub fn sqlstate(&self) -> String {
        sqlstate(self.code as c_int)
    }

    pub fn raise(&self) -> ! {
        let report = ErrorReport::new(self.code, self.message.clone(), "apply");
        report
            .set_detail(self.detail.clone())
            .report(PgLogLevel::ERROR);
        unreachable!("an error doesn't return")
    }
}

/// The five characters of an error's code.
pub fn sqlstate(code: c_int) -> String {
    let character = |shift: i32| char::from(b'0' + (code >> shift & 0x3F) as u8);
    [0, 6, 12, 18, 24].map(character).iter().collect()
}

/// Rolls back what `work` has done in PostgreSQL if it raises an error. The caller undoes the rest. A bug of ours isn't caught.
pub fn in_subtransaction(work: impl FnOnce()) -> Result<(), CaughtError> {
    let mut scratch = Scratch::new(c"pgaa subtransaction");
    // SAFETY: as exec_stmt_block() of PL/pgSQL. The result is Rust's own value.
    unsafe {
        let (memory, resources) = (pg_sys::CurrentMemoryContext, pg_sys::CurrentResourceOwner);
        pg_sys::BeginInternalSubTransaction(null());
        let attempt = AssertUnwindSafe(|| {
            scratch.run(work);
            pg_sys::ReleaseCurrentSubTransaction();
            Ok(())
        });
        let outcome = PgTryBuilder::new(attempt)
            .catch_others(|error| Err(copy_error(error)))
            .execute();
        if outcome.is_err() {
            pg_sys::CurrentMemoryContext = memory;
            pg_sys::RollbackAndReleaseCurrentSubTransaction();
        }
        (pg_sys::CurrentMemoryContext, pg_sys::CurrentResourceOwner) = (memory, resources);
        outcome
    }
}

fn copy_error(error: panic::CaughtError) -> CaughtError {
    match &error {
        panic::CaughtError::PostgresError(report) | panic::CaughtError::ErrorReport(report) => {
            CaughtError {
                code: report.sql_error_code(),
                message: report.message().to_owned(),
                detail: report.detail().unwrap_or_default().to_owned(),
                is_raised: report.function_name() == Some(RAISE),
            }
        }
        panic::CaughtError::RustPanic { .. } => error.rethrow(),
    }
}

/// `SET CONSTRAINTS ALL IMMEDIATE`
pub fn set_constraints_immediate() {
    let mut statement = pg_sys::ConstraintsSetStmt {
        type_: pg_sys::NodeTag::T_ConstraintsSetStmt,
        ..Default::default()
    };
    // SAFETY: PostgreSQL only reads the statement, whose empty list stands for all constraints.
    unsafe { pg_sys::AfterTriggerSetState(&mut statement) }
}
