//! Counts the commits that have changed a catalog, so that the agent reads the schema only after one.

use crate::pg::{self, Call};
use pgrx::pg_sys::{self, XactEvent};
use pgrx::{PgAtomic, pg_guard, pg_shmem_init};
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::time::UNIX_EPOCH;

static COUNT: PgAtomic<AtomicI64> = pg::shared_memory::atomic(c"pgaa catalog changes");

thread_local! {
    static HAS_CHANGED: Cell<bool> = const { Cell::new(false) };
}

/// Call it before the others whose callbacks write before a commit: the first one runs last.
pub fn install() {
    // It begins at the time, so that a restart changes it too.
    pg_shmem_init!(
        COUNT = AtomicI64::new(
            UNIX_EPOCH
                .elapsed()
                .map_or(0, |time| time.as_micros() as i64)
        )
    );
    pg::on_transaction(|event| match event {
        XactEvent::XACT_EVENT_PRE_COMMIT => {
            HAS_CHANGED.set(pg::has_written() && invalidates_caches())
        }
        // The commit is visible by now.
        XactEvent::XACT_EVENT_COMMIT if HAS_CHANGED.take() => _ = COUNT.get().fetch_add(1, SeqCst),
        _ => {}
    });
}

/// The statistics that autovacuum writes don't count.
fn invalidates_caches() -> bool {
    unsafe extern "C-unwind" {
        fn xactGetCommittedInvalidationMessages(
            messages: *mut *mut c_void,
            init_file: *mut bool,
        ) -> c_int;
    }
    let (mut messages, mut init_file) = (null_mut(), false);
    // SAFETY: the function only copies the transaction's messages into its memory context.
    unsafe {
        pg_sys::MyBackendType != pg_sys::BackendType::B_AUTOVAC_WORKER
            && pg_sys::ffi::pg_guard_ffi_boundary(|| {
                xactGetCommittedInvalidationMessages(&mut messages, &mut init_file)
            }) > 0
    }
}

pub fn count() -> i64 {
    COUNT.get().load(SeqCst)
}

/// `pgaa.catalog_changes()`
#[pg_guard]
pub extern "C-unwind" fn catalog_changes(_call: Call) -> pg_sys::Datum {
    count().into()
}
