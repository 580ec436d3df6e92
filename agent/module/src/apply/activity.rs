//! Sets the worker's `pg_stat_activity.query`, where the agent reads what it waits for or runs.

use pgrx::pg_sys;
use std::cell::Cell;
use std::ffi::CString;

thread_local! {
    static IS_REPORTED: Cell<bool> = const { Cell::new(false) };
}

pub fn report_activity(activity: String) {
    IS_REPORTED.set(!activity.is_empty());
    let activity = CString::new(activity).unwrap_or_default();
    // SAFETY: PostgreSQL copies the string. The parameter is a variable of this process.
    unsafe {
        pg_sys::pgstat_track_activities = true;
        pg_sys::pgstat_report_activity(pg_sys::BackendState::STATE_RUNNING, activity.as_ptr());
    }
}

pub fn clear_activity() {
    if IS_REPORTED.get() {
        report_activity(String::new());
    }
}
