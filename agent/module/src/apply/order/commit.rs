//! The steps around the commit of another node's transaction: its receipt, its position, and the wake-up of those who
//! wait for it.

use super::receive;
use crate::apply::arrival::connect;
use crate::apply::transaction;
use crate::mesh::mark::{self, Receipt};
use crate::mesh::own_function::call_own_function;
use crate::mesh::termination;
use crate::mesh::wal_message::log_transactional;
use crate::mesh::{origins, progress, scope, worker};
use crate::pg;
use crate::rows::backdated;
use pgrx::pg_sys::{self, XactEvent};
use std::cell::Cell;

thread_local! {
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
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
        termination::watch_termination();
        // SAFETY: a variable of this process. This transaction began before the worker's settings were pinned.
        unsafe { pg_sys::XactReadOnly = false };
        crate::mesh::format::require_migrated();
        call_own_function(c"refuse_copy");
        connect::install();
    }
    let origin = worker::remote_commit().origin;
    if origin != 0 && scope::is_mesh_process() && advances_origin() {
        write_receipt(origin);
    }
}

/// A transaction with rows must, even if none of them had an effect here: on other nodes it has, and dependants follow.
/// One without rows must not, or each announcement would be announced in turn.
fn advances_origin() -> bool {
    let has_position = pg::origin_commit_position() != 0;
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
        previous: progress::committed_position(origin),
        provenance: receive::with_mark(|mark| mark.provenance.clone()),
    };
    // The message also gives the transaction an ID, and so a commit record.
    log_transactional(mark::RECEIPT, receipt.text());
    if let Some(end) = receive::relayed_end() {
        pg::set_origin_commit_position(end);
    }
    let position = pg::origin_commit_position();
    crate::apply::continuity::note_commit(origin, position);
    backdated::note_applied(worker::remote_commit(), position);
    transaction::with_current(|current| current.committing = Some(origin));
    progress::begin_commit(origin, receipt.previous);
}

/// After the locks, the commit is visible and its changes of the catalog are announced. Nothing here may fail.
fn on_locks_released(is_commit: bool) {
    // SAFETY: copies variables of this process. A portal's resources are released within the transaction.
    if unsafe { pg_sys::CurrentResourceOwner != pg_sys::TopTransactionResourceOwner } {
        return;
    }
    if let Some(origin) = transaction::try_with(|current| current.committing.take()) {
        let end = pg::wal::last_commit_end();
        progress::end_commit(origin, if is_commit { end } else { 0 });
    }
    if let Some(provider) = receive::current_provider() {
        // Reset the position, so that pglogical's own transactions don't store it for another origin.
        pg::set_origin_commit_position(0);
        if let Some(mark) =
            transaction::try_with(|current| current.mark.take()).filter(|_| is_commit)
        {
            progress::advance_to(provider, mark.reached);
        }
    }
}
