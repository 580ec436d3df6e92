//! Decides which running transactions are sent in parts, and when: see `docs/design/spool.md`.
//!
//! A transaction that is older than this sender is decoded at its commit, unless the receiver has kept its parts. So whatever makes
//! streaming fail, the next sender doesn't repeat it.

use super::running;
use crate::mesh::confirm::{self, Confirm};
use crate::mesh::record::Record;
use crate::mesh::wire::KeptParts;
use crate::pg;
use crate::pg::reorder::{self, ReorderBuffer};
use pgrx::pg_sys::{self, LogicalDecodingContext};
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting};
use std::cell::Cell;

/// The lowest `logical_decoding_work_mem`.
const THRESHOLD_KB_MIN: usize = 64;

static THRESHOLD_KB: GucSetting<i32> = GucSetting::<i32>::new(4 << 10);

thread_local! {
    /// The end of the WAL when this sender started. `None` if the subscriber takes no parts.
    static STARTED_AT: Cell<Option<u64>> = const { Cell::new(None) };
    static IS_RECEIVED: Cell<bool> = const { Cell::new(false) };
}

pub fn define_parameter() {
    GucRegistry::define_int_guc(
        c"pgaa.streaming_threshold",
        c"The size of the parts in which a running transaction is sent while commits wait for copies. 0 turns that off.",
        c"",
        &THRESHOLD_KB,
        0,
        1 << 20,
        GucContext::Sighup,
        GucFlags::UNIT_KB,
    );
}

/// Call it once, after the other callbacks are installed. A worker without a receiver asks for no parts.
pub fn install(context: &mut LogicalDecodingContext) {
    if let Some(kept) = KeptParts::parse_request(&pg::read_setting(c"pgaa.parts")) {
        if !reorder::is_confirmed() {
            if !kept.is_empty() {
                // The error makes the receiver discard the parts that it has kept.
                pgrx::error!("this server can't resume transactions that were sent in parts");
            }
            return;
        }
        running::install(&mut context.callbacks, &kept);
        // SAFETY: the function takes its own lock.
        STARTED_AT.set(Some(unsafe {
            pg_sys::GetFlushRecPtr(std::ptr::null_mut())
        }));
    }
}

/// Has the receiver kept the change that is being decoded?
pub fn is_received() -> bool {
    IS_RECEIVED.get()
}

/// Call it before each record, and returns whether PostgreSQL may stream while it decodes that.
pub fn precede_record() -> bool {
    IS_RECEIVED.set(false);
    STARTED_AT.get().is_some()
}

/// Call it next if the record may have a change. It sends a part if one is due, and has the same result.
pub fn precede_change(buffer: ReorderBuffer, record: Record) -> bool {
    let position = record.decoded().lsn;
    let Some((started_at, writer)) = STARTED_AT.get().zip(buffer.enter(record.xid(), position))
    else {
        return false;
    };
    let top = writer.top_level();
    let resumed_at = running::resumed_at(top.xid());
    if position < resumed_at {
        IS_RECEIVED.set(true);
        writer.report_rollback();
    }
    // Which of another node's changes are relayed differs from one connection to the next.
    let is_eligible =
        record.decoded().record_origin == 0 && (top.start() >= started_at || resumed_at > 0);
    let Some(threshold) = threshold_bytes().filter(|_| is_eligible) else {
        top.mark_incomplete();
        return false;
    };
    // The commits that have waited for this sender go first.
    if top.bytes() >= threshold && position >= started_at && !top.is_incomplete() {
        let limit = reorder::memory_limit_kb();
        reorder::set_memory_limit_kb(buffer.bytes() >> 10);
        running::between_records(position, || buffer.queue_nothing(top.xid(), position));
        reorder::set_memory_limit_kb(limit);
    }
    true
}

/// `None` if nothing is to be streamed.
fn threshold_bytes() -> Option<usize> {
    let is_awaited = confirm::current_mode() != Confirm::Off || super::is_named_standby();
    let threshold_kb = THRESHOLD_KB.get() as usize;
    (is_awaited && threshold_kb > 0).then(|| threshold_kb.max(THRESHOLD_KB_MIN) << 10)
}
