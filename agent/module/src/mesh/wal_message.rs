//! Writes the logical messages that tell WAL senders about a transaction.

use super::{mark, worker};
use crate::pg;
use pgrx::pg_sys;
use std::cell::Cell;
use std::ffi::{CStr, c_char};

unsafe extern "C-unwind" {
    fn LogLogicalMessage(
        prefix: *const c_char,
        message: *const c_char,
        size: usize,
        transactional: bool,
        #[cfg(not(any(feature = "pg15", feature = "pg16")))] flush: bool,
    ) -> pg_sys::XLogRecPtr;
}

thread_local! {
    /// The subtransaction in which the writes that aren't relayed have begun.
    static UNRELAYED_IN: Cell<Option<pg_sys::SubTransactionId>> = const { Cell::new(None) };
}

pub fn install() {
    pg::on_subtransaction_abort(|ended| {
        UNRELAYED_IN.set(UNRELAYED_IN.get().filter(|begun| *begun < ended))
    });
}

/// Asks the other nodes to analyze the table with this quoted name, or without a name all tables.
pub const ANALYZE: &CStr = c"pgaa.analyze";

/// Is a message with this prefix ours, and not an application's?
pub fn is_own(prefix: &CStr) -> bool {
    prefix.to_bytes().starts_with(b"pgaa.")
}

/// Writes a transactional logical message.
pub fn log_transactional(prefix: &CStr, text: impl AsRef<[u8]>) {
    let text = text.as_ref();
    // SAFETY: PostgreSQL copies both strings. The closure owns nothing that an error would have to drop.
    unsafe {
        pg_sys::ffi::pg_guard_ffi_boundary(|| {
            LogLogicalMessage(
                prefix.as_ptr(),
                text.as_ptr().cast(),
                text.len(),
                true,
                #[cfg(not(any(feature = "pg15", feature = "pg16")))]
                false,
            )
        });
    }
}

/// Call it before a user's trigger runs, and [`leave_trigger`] afterwards if it returns true. After an error the senders
/// take the rollback for that.
pub fn enter_trigger() -> bool {
    let enters = worker::applies_for_mesh() && UNRELAYED_IN.get().is_none();
    if enters {
        UNRELAYED_IN.set(Some(pg::subtransaction_id()));
        log_transactional(mark::TRIGGER_BEGIN, "");
    }
    enters
}

pub fn leave_trigger() {
    UNRELAYED_IN.set(None);
    log_transactional(mark::TRIGGER_END, "");
}

/// Runs `work`, whose writes a relay leaves out like those of a trigger.
pub fn run_unrelayed(work: impl FnOnce()) {
    let has_entered = enter_trigger();
    work();
    if has_entered {
        leave_trigger();
    }
}

/// The form in which a saved message keeps its content.
pub fn to_hex(content: &[u8]) -> String {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value & 15)]);
    content
        .iter()
        .flat_map(|byte| [digit(byte >> 4), digit(*byte)])
        .collect()
}
