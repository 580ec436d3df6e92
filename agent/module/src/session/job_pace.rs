//! Keeps a large transaction from outrunning the WAL senders, while commits wait for copies.
//!
//! All commits would wait until a sender has decoded its lead. So would its own, and the pauses therefore cost it little.

use crate::mesh::confirm::{self, Confirm};
use crate::mesh::flow::now_us;
use crate::mesh::scope;
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;

/// The WAL of one transaction between two checks.
const STEP_BYTES: u64 = 1 << 20;

/// A sender decodes this much in a fraction of a second.
const LEAD_BYTES: u64 = 2 * STEP_BYTES;

/// The longest pause of a step. A sender that doesn't move in this time may be waiting for this transaction.
const PAUSE_MAX_US: u64 = 1_000_000;

const SLICE_US: std::ffi::c_long = 2000;

// Not pgrx's wrapper, because this runs for each row.
unsafe extern "C" {
    fn GetTopTransactionIdIfAny() -> u32;
}

thread_local! {
    /// The transaction, and how much WAL this process will have written at its next check.
    static DUE: Cell<(u32, u64)> = const { Cell::new((0, 0)) };
    /// Where the senders have stood still for a whole pause.
    static STALLED_AT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Call it before a row is written, without a lock on any buffer.
pub fn keep_pace() {
    // SAFETY: copies variables of this process.
    let (xid, written) = unsafe { (GetTopTransactionIdIfAny(), pg_sys::pgWalUsage.wal_bytes) };
    let (known, due) = DUE.get();
    if xid != known || written >= due {
        DUE.set((xid, written + STEP_BYTES));
        if xid == known && xid != 0 {
            await_senders();
        }
    }
}

#[pg_guard]
extern "C-unwind" fn await_senders() {
    if confirm::current_mode() == Confirm::Off || scope::is_mesh_process() {
        return;
    }
    let (first, deadline) = (sent_position(), now_us() + PAUSE_MAX_US);
    if first.is_none() || first == STALLED_AT.get() {
        return;
    }
    // SAFETY: reads variables of this process, which holds no lightweight lock.
    unsafe {
        let own = pg_sys::XactLastRecEnd;
        // Senders read only what is flushed.
        pg_sys::XLogFlush(own);
        while sent_position().is_some_and(|it| it + LEAD_BYTES < own)
            && (&raw const pg_sys::InterruptPending).read_volatile() == 0
        {
            if now_us() >= deadline {
                return STALLED_AT.set(first);
            }
            pg_sys::pg_usleep(SLICE_US);
        }
    }
}

/// The position that enough senders for a commit have reached. `None` if there aren't so many.
fn sent_position() -> Option<u64> {
    // SAFETY: the array has so many entries. Aligned reads of these integers are atomic, and a stale one misjudges only one pause.
    unsafe {
        let (needed, first) = (
            pg_sys::SyncRepConfig.as_ref()?.num_sync as usize,
            (&raw const (*pg_sys::WalSndCtl).walsnds).cast::<pg_sys::WalSnd>(),
        );
        let senders =
            (0..pg_sys::max_wal_senders as usize).map(|index| first.add(index).read_volatile());
        let mut positions: Vec<u64> = senders
            .filter(|it| {
                it.pid != 0
                    && it.sync_standby_priority > 0
                    && matches!(
                        it.state,
                        pg_sys::WalSndState::WALSNDSTATE_CATCHUP
                            | pg_sys::WalSndState::WALSNDSTATE_STREAMING
                    )
            })
            .map(|it| it.sentPtr)
            .collect();
        positions.sort_unstable();
        positions.get(positions.len().checked_sub(needed)?).copied()
    }
}
