//! Turns off the features that read the reorder buffer, if its layout on this server is not the expected one. The parameter
//! `pgaa.layout_unconfirmed` reports that to the agent.

use super::{parameters, reorder};
use pgrx::pg_sys::{self, LogicalDecodingContext};
use pgrx::{PgAtomic, pg_guard, pg_shmem_init};
use std::ffi::c_char;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_UNCONFIRMED: PgAtomic<AtomicBool> = super::shared_memory::atomic(c"pgaa layout");

pub fn install() {
    pg_shmem_init!(IS_UNCONFIRMED);
    let text = c"Shows whether large transactions are sent only at their commit, because the reorder buffer has an unknown layout.";
    parameters::define_computed(c"pgaa.layout_unconfirmed", text, Some(show_hook));
}

/// # Safety
///
/// The context must be about to decode its first record.
pub unsafe fn confirm(context: *mut LogicalDecodingContext) {
    // SAFETY: the caller's promise.
    let is_confirmed = unsafe { reorder::confirm_layout(context) };
    IS_UNCONFIRMED.get().store(!is_confirmed, Ordering::Relaxed);
}

#[pg_guard]
extern "C-unwind" fn show_hook() -> *const c_char {
    // SAFETY: copies a variable of this process. The postmaster may have no shared memory yet.
    let is_on =
        unsafe { pg_sys::IsUnderPostmaster } && IS_UNCONFIRMED.get().load(Ordering::Relaxed);
    if is_on { c"on" } else { c"off" }.as_ptr()
}
