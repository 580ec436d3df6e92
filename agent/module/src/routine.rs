//! Keeps routine updates out of the log: see `docs/design/conflicts.md`.
//!
//! Each heartbeat carries its node's *horizon*: that node had then applied all commits of the others before this time. A
//! later change in the same stream can't conflict with a row that is older.

use crate::row::Row;
use crate::rule::{self, Age};
use crate::{conflict_log, worker};
use pgrx::{pg_guard, pg_sys};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_void;
use std::ptr::null_mut;

/// The counts are logged at most this often.
const LOG_EVERY_US: u64 = 10_000_000;

/// By table and origin of the rows: the table's name, and the number of updates.
type Counts = BTreeMap<(u32, u16), (Vec<u8>, u64)>;

thread_local! {
    static HORIZON: Cell<Option<i64>> = const { Cell::new(None) };
    static COUNTS: RefCell<Counts> = const { RefCell::new(BTreeMap::new()) };
    static LOGGED: Cell<pg_sys::TimestampTz> = const { Cell::new(0) };
    static IS_HIDDEN: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::RegisterXactCallback(Some(on_transaction), null_mut()) }
}

/// `pgaa.note_horizon(horizon)`
#[pg_guard]
pub unsafe extern "C-unwind" fn note_horizon(call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    // SAFETY: the function takes one timestamp.
    HORIZON.set(unsafe { pgrx::pg_getarg_datum(call, 0) }.map(|time| time.value() as i64));
    0.into()
}

/// Did the author of the change that is being applied have a row version of this age?
pub fn author_had(age: Age) -> bool {
    rule::was_known(age, worker::remote_commit(), HORIZON.get())
}

/// Counts an update of a row from this origin.
pub fn count(row: Row, origin: u16) {
    let key = (row.table_oid().into(), origin);
    if !COUNTS.with_borrow(|counts| counts.contains_key(&key)) {
        let name = row.table_name();
        COUNTS.with_borrow_mut(|counts| counts.insert(key, (name, 0)));
    }
    COUNTS.with_borrow_mut(|counts| counts.entry(key).or_default().1 += 1);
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

/// A heartbeat commits each second, so no count waits for long.
#[pg_guard]
extern "C-unwind" fn on_transaction(event: pg_sys::XactEvent::Type, _argument: *mut c_void) {
    if event != pg_sys::XactEvent::XACT_EVENT_PRE_COMMIT || COUNTS.with_borrow(BTreeMap::is_empty) {
        return;
    }
    // SAFETY: only reads the clock.
    let now = unsafe { pg_sys::GetCurrentTimestamp() };
    // The clock may have been set back.
    if now.abs_diff(LOGGED.get()) >= LOG_EVERY_US {
        LOGGED.set(now);
        for ((_, origin), (table, count)) in COUNTS.take() {
            conflict_log::write_routine(count, origin, &table);
        }
    }
}
