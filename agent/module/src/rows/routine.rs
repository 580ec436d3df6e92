//! Keeps pglogical from judging an update that our trigger has allowed.

use pgrx::pg_sys;
use std::cell::Cell;
use std::ffi::c_void;

thread_local! {
    static IS_HIDDEN: Cell<bool> = const { Cell::new(false) };
}

/// Makes pglogical apply the current row without a report, whose text costs as much as the update. It looks for a conflict
/// only with `track_commit_timestamp`. PostgreSQL records commit times by a flag in shared memory, whatever this one says.
///
/// # Safety
///
/// Call it from a row trigger: its memory context ends with the row.
pub unsafe fn hide_commit_times() {
    // SAFETY: the callback lives in the context that calls it, also after an error.
    unsafe {
        let callback = pg_sys::palloc0(size_of::<pg_sys::MemoryContextCallback>())
            .cast::<pg_sys::MemoryContextCallback>();
        (*callback).func = Some(show_commit_times);
        pg_sys::MemoryContextRegisterResetCallback(pg_sys::CurrentMemoryContext, callback);
        pg_sys::track_commit_timestamp = false;
    }
    IS_HIDDEN.set(true);
}

unsafe extern "C-unwind" fn show_commit_times(_argument: *mut c_void) {
    IS_HIDDEN.set(false);
    // SAFETY: a variable of this process. It was on, or the row had no commit time.
    unsafe { pg_sys::track_commit_timestamp = true };
}

/// The real value of `track_commit_timestamp`.
pub fn has_commit_times() -> bool {
    // SAFETY: copies a variable of this process.
    IS_HIDDEN.get() || unsafe { pg_sys::track_commit_timestamp }
}
