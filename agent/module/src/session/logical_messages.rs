//! Wraps `pg_logical_emit_message()`, so that a consumer gets each message once.
//!
//! A receiver repeats its author's `ENABLE ALWAYS` triggers and schema changes, whose messages also come in the stream.

use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::scope::Identity;
use crate::mesh::{mark, resent_row, wal_message, worker};
use crate::pg::{self, Call};
use crate::session::home::undo_log;
use pgrx::pg_sys::{self, Datum};
use pgrx::{FromDatum, pg_guard};

// Not pgrx's wrapper, which would raise errors again without their position and context.
unsafe extern "C-unwind" {
    fn pg_logical_emit_message_bytea(call: Call) -> Datum;
}

/// Both forms of the function, which PostgreSQL implements alike.
pub unsafe extern "C-unwind" fn emit_message(call: Call) -> Datum {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        if is_duplicate(call) {
            return pg_sys::XactLastRecEnd.into();
        }
        log_for_undo(call);
        pg_logical_emit_message_bytea(call)
    }
}

/// # Safety
///
/// The call must be one of that function.
#[pg_guard]
unsafe extern "C-unwind" fn log_for_undo(call: Call) {
    // SAFETY: the function is strict. The prefix is a text, and the content a text or a bytea.
    let [prefix, content] = [1, 2]
        .map(|index| unsafe { <&[u8]>::from_datum(call.value(index), false) }.unwrap_or_default());
    if call.value(0).value() != 0 && !prefix.starts_with(b"pgaa.") {
        undo_log::log_message(prefix, content);
    }
}

/// Also refuses a message that would make the agents analyze another role's tables, or would pass for another role's commit or row.
///
/// # Safety
///
/// The call must be one of that function.
#[pg_guard]
unsafe extern "C-unwind" fn is_duplicate(call: Call) -> bool {
    // SAFETY: the function is strict, and the prefix is a text.
    let prefix = unsafe { pg::c_string(call.value(1)) };
    if [wal_message::ANALYZE, mark::ADMISSION, resent_row::PREFIX].contains(&prefix) {
        pgrx::error!(
            "this prefix is reserved for pgaa; choose one that doesn't begin with \"pgaa.\""
        );
    }
    worker::applies_for_mesh()
        && call.value(0).value() != 0
        && !wal_message::is_own(prefix)
        && !Identity::current().is_replica_only()
        && do_all_members_send()
}

fn do_all_members_send() -> bool {
    // SAFETY: the function takes no argument, and returns a boolean.
    let lacks = find_own_function(c"lacks_module", &[])
        .and_then(|function| unsafe { call_with(function, &[]) });
    lacks.is_some_and(|lacks| lacks.value() == 0)
}
