//! What happens around the commit of another node's transaction: its receipt, its position, and the wake-up of those who
//! wait for it.

use super::mark::{self, Receipt};
use super::{origins, progress, receive, wait};
use crate::confine::scope;
use crate::own_function::call_own_function;
use crate::pg;
use crate::worker;
use pgrx::pg_sys::{self, XactEvent};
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
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
    /// The origin that the commit in progress advances.
    static COMMITTING: Cell<Option<u16>> = const { Cell::new(None) };
    static IS_IN_TRIGGER: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    pg::on_transaction(on_transaction);
    pg::on_locks_released(on_locks_released);
}

fn on_transaction(event: XactEvent::Type) {
    if event != XactEvent::XACT_EVENT_PRE_COMMIT {
        return;
    }
    if !IS_CONNECTED.replace(true) && worker::entry_point() == Some(b"pglogical_apply_main") {
        wait::watch_termination();
        // SAFETY: a variable of this process. This transaction began before the worker's settings were pinned.
        unsafe { pg_sys::XactReadOnly = false };
        call_own_function(c"request_stream");
    }
    let origin = worker::remote_commit().origin;
    if origin != 0 && scope::is_mesh_process() && advances_origin() {
        write_receipt(origin);
    }
}

/// A transaction with rows must, even if none of them had an effect here: on other nodes it has, and dependants follow.
/// One without rows must not, or each announcement would be announced in turn.
fn advances_origin() -> bool {
    // SAFETY: copies a variable of this process.
    let has_position = unsafe { pg_sys::replorigin_session_origin_lsn } != 0;
    let has_rows =
        receive::with_mark(|mark| Some(mark.provenance.is_some() || mark.relayed.is_some()));
    has_position && has_rows.unwrap_or_else(pg::has_written)
}

fn write_receipt(origin: u16) {
    let Some(author) = origins::by_number(origin) else {
        return;
    };
    let receipt = Receipt {
        author: author.node,
        previous: progress::committed(origin),
        provenance: receive::with_mark(|mark| mark.provenance.clone()),
    };
    // The message also gives the transaction an ID, and so a commit record.
    log(mark::RECEIPT, &receipt.text());
    if let Some(end) = receive::relayed_end() {
        // SAFETY: a variable of this process, which the commit record takes.
        unsafe { pg_sys::replorigin_session_origin_lsn = end };
    }
    // SAFETY: copies a variable of this process.
    crate::continuity::note_commit(origin, unsafe { pg_sys::replorigin_session_origin_lsn });
    COMMITTING.set(Some(origin));
    progress::begin_commit(origin, receipt.previous);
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

/// After the locks, the commit is visible and its changes of the catalog are announced. Nothing here may fail.
fn on_locks_released(is_commit: bool) {
    // SAFETY: copies variables of this process. A portal's resources are released within the transaction.
    if unsafe { pg_sys::CurrentResourceOwner != pg_sys::TopTransactionResourceOwner } {
        return;
    }
    if let Some(origin) = COMMITTING.take() {
        // SAFETY: copies a variable of this process.
        let end = unsafe { pg_sys::XactLastCommitEnd };
        progress::end_commit(origin, if is_commit { end } else { 0 });
    }
    if let Some(provider) = receive::provider() {
        // SAFETY: a variable of this process. pglogical's own transactions must not store it for another origin.
        unsafe { pg_sys::replorigin_session_origin_lsn = 0 };
        if let Some(mark) = receive::take_mark().filter(|_| is_commit) {
            progress::reach(provider, mark.reached);
        }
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
