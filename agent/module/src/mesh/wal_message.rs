//! Writes the logical messages that tell WAL senders about a transaction.

use super::{mark, worker};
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
    static IS_IN_TRIGGER: Cell<bool> = const { Cell::new(false) };
}

/// Writes a transactional logical message.
pub fn log(prefix: &CStr, text: &str) {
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

/// Call it before a user's trigger runs, and [`leave_trigger`] afterwards if it returns true. Within a subtransaction an
/// error could skip that call.
pub fn enter_trigger() -> bool {
    // SAFETY: reads the state of this process.
    let is_outermost = worker::applies_for_mesh() && !unsafe { pg_sys::IsSubTransaction() };
    let enters = is_outermost && !IS_IN_TRIGGER.replace(true);
    if enters {
        log(mark::TRIGGER_BEGIN, "");
    }
    enters
}

pub fn leave_trigger() {
    IS_IN_TRIGGER.set(false);
    log(mark::TRIGGER_END, "");
}
