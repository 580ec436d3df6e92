//! Lets pg_cron's launcher start the jobs that were due while no node was running any.
//!
//! About once a second the launcher subtracts the start of its last minute from the current time. If a minute has passed, it converts the
//! next minute to a date, and compares that with the schedules. It has no hook, so the two functions that it imports for this are replaced:
//! each round then seems to begin a new minute, which converts to one of the missed minutes.

use crate::mesh::own_function::call_typed;
use crate::pg::{self, patch};
use pgrx::pg_sys::{TimestampTz, pg_time_t};
use std::cell::Cell;
use std::ffi::{c_int, c_long};

const MINUTE_S: c_long = 60;
const MINUTE_US: i64 = 60_000_000;

thread_local! {
    /// The start of the next missed minute.
    static NEXT: Cell<TimestampTz> = const { Cell::new(TimestampTz::MAX) };
    /// The start of the minute in which the launcher has begun. It handles the later ones itself.
    static LAST: Cell<Option<TimestampTz>> = const { Cell::new(None) };
    /// What is added to the times that the current round converts.
    static SHIFT_US: Cell<i64> = const { Cell::new(0) };
}

// Not pgrx's wrappers, which have other addresses. Neither raises an error.
unsafe extern "C" {
    fn TimestampDifference(
        start: TimestampTz,
        stop: TimestampTz,
        seconds: *mut c_long,
        microseconds: *mut c_int,
    );
    fn timestamptz_to_time_t(time: TimestampTz) -> pg_time_t;
}

fn first_missed_minute(is_catching_up: bool) -> Option<TimestampTz> {
    let covered = call_typed(c"jobs_started_until", [is_catching_up.into()])?;
    Some((covered.value() as i64 / MINUTE_US + 1) * MINUTE_US)
}

/// Call it in the launcher's later transactions. One of them may have loaded a new job, which was not due in the missed minutes.
pub fn skip_minutes_before_new_jobs() {
    if NEXT.get() <= LAST.get().unwrap_or_else(pg::now)
        && let Some(first) = first_missed_minute(true)
    {
        NEXT.set(NEXT.get().max(first));
    }
}

/// Call it in a transaction of the launcher, before its first round.
pub fn schedule_missed_minutes() {
    let Some(first) = first_missed_minute(false) else {
        return;
    };
    // SAFETY: each replacement has its function's signature. The first changes nothing without the second.
    let redirected = unsafe {
        let redirect = |from, to| patch::redirect_import_of(b"/pg_cron.so", from, to);
        redirect(timestamptz_to_time_t as _, conversion_hook as _)
            .and_then(|()| redirect(TimestampDifference as _, difference_hook as _))
    };
    match redirected {
        Ok(()) => NEXT.set(first),
        Err(error) => pgrx::warning!("this pg_cron can't start the jobs it has missed: {error}"),
    }
}

unsafe extern "C" fn difference_hook(
    start: TimestampTz,
    stop: TimestampTz,
    seconds: *mut c_long,
    microseconds: *mut c_int,
) {
    // SAFETY: passes the call on, which stores the seconds.
    let seconds = unsafe {
        TimestampDifference(start, stop, seconds, microseconds);
        &mut *seconds
    };
    // The launcher's other call computes how long to sleep from now.
    if start % MINUTE_US != 0 {
        return;
    }
    let last = LAST.get().unwrap_or(start);
    LAST.set(Some(last));
    SHIFT_US.set(0);
    if *seconds < MINUTE_S && NEXT.get() <= last {
        *seconds = MINUTE_S;
        let missed = NEXT.replace(NEXT.get() + MINUTE_US);
        SHIFT_US.set(missed - (start + MINUTE_US));
    }
}

extern "C" fn conversion_hook(time: TimestampTz) -> pg_time_t {
    // SAFETY: arithmetic.
    unsafe { timestamptz_to_time_t(time + SHIFT_US.get()) }
}
