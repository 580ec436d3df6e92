//! Wraps the built-in functions in which a consumer's position meets an LSN of this node.

use super::LSN_BITS;
use super::functions::read_label;
use crate::pg::{self, Call, slots};
use pgrx::pg_sys::Datum;
use pgrx::{PgSqlErrorCode, pg_guard};

/// Debezium gives up if `restart_lsn` lies beyond its stored position, which may be another node's LSN. So Debezium is shown the lowest LSN,
/// and the WAL sender checks the position instead.
#[pg_guard]
pub extern "C-unwind" fn list_slots(call: Call) -> Datum {
    let is_debezium = pg::read_setting(c"application_name").starts_with(b"Debezium");
    slots::list(call, |name| {
        (is_debezium && read_label(name).is_some()).then_some(1)
    })
}

/// PostgreSQL would take a position of a later term for the end of the WAL, and skip all changes.
#[pg_guard]
pub extern "C-unwind" fn advance_slot(call: Call) -> Datum {
    // The highest LSNs are a common way to name the end.
    if (1 << LSN_BITS..1 << 63).contains(&call.value(1).value()) {
        pgrx::ereport!(
            ERROR,
            PgSqlErrorCode::ERRCODE_INVALID_PARAMETER_VALUE,
            "this is a position of a consumer that has changed its node, and no LSN of this server",
            "Pass it to START_REPLICATION instead."
        );
    }
    slots::advance(call)
}
