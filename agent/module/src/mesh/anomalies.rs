//! Counts the replicated changes after which nodes may differ: see `docs/design/row-check.md`.
//!
//! The agent reads the count as the parameter `pgaa.anomalies`. Only whether it changes matters.

use super::worker;
use crate::pg::parameters;
use pgrx::{PgAtomic, pg_guard, pg_shmem_init, pg_sys};
use std::ffi::{CString, c_char};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

static COUNT: PgAtomic<AtomicU64> = crate::pg::shared_memory::atomic(c"pgaa anomalies");

pub fn install() {
    // It begins at the time, so that a restart changes it too.
    pg_shmem_init!(
        COUNT = AtomicU64::new(
            UNIX_EPOCH
                .elapsed()
                .map_or(0, |time| time.as_micros() as u64)
        )
    );
    let text = c"Changes whenever a replicated change may have left the nodes different.";
    parameters::define_computed(c"pgaa.anomalies", text, Some(show_hook));
}

/// Counts one. It precedes the commit, so whoever sees the stream's new position sees the new count.
pub fn count_one() {
    COUNT.get().fetch_add(1, Ordering::SeqCst);
}

/// Counts one if this process is an apply worker of the mesh.
#[pg_guard]
pub extern "C-unwind" fn note_if_applying() {
    if worker::applies_for_mesh() {
        count_one();
    }
}

#[pg_guard]
extern "C-unwind" fn show_hook() -> *const c_char {
    // SAFETY: the postmaster may have no shared memory yet. The copy lives in the caller's memory context.
    unsafe {
        let count = if pg_sys::IsUnderPostmaster {
            COUNT.get().load(Ordering::SeqCst)
        } else {
            0
        };
        pg_sys::pstrdup(CString::new(count.to_string()).unwrap_or_default().as_ptr())
    }
}
