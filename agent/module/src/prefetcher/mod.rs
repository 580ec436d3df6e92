//! The processes that read the pages which apply workers will need: see `docs/design/prefetch.md`.
//!
//! They write nothing, wait for no lock, and run no user's code. `apply/arrival/look_ahead.rs` gives them their jobs.

mod pages;

use crate::apply::arrival::protocol::Job;
use crate::mesh::flow::now_us;
use crate::mesh::prefetch::PoolSlot;
use crate::pg::stalls::StallWatch;
use crate::pg::{self, background_worker};
use crate::session::mesh_settings;
use pgrx::{pg_guard, pg_sys};
use std::ffi::CStr;

/// A prefetcher exits when it has had no job for so long.
const IDLE_MAX_US: u64 = 5_000_000;

/// The jobs of so long a time share a transaction, because `pg_stat_database` counts each. Concurrent index builds wait for it.
const TRANSACTION_US: u64 = 200_000;

const SETTINGS: [(&CStr, &CStr); 3] = [
    // Otherwise an index that no query uses would seem to be in use.
    (c"track_counts", c"off"),
    // For the catalogs. Users' tables are locked only if that needs no wait.
    (c"lock_timeout", c"1ms"),
    (c"exit_on_error", c"off"),
];

#[pg_guard]
#[unsafe(no_mangle)]
pub extern "C-unwind" fn pgaa_prefetcher_main(database: pg_sys::Datum) {
    pg::reloads::watch_reloads();
    let Some(membership) = PoolSlot::claim() else {
        return;
    };
    SETTINGS.iter().for_each(mesh_settings::pin_setting);
    background_worker::initialise((database.value() as u32).into());
    let mut busy_at_us = now_us();
    while !membership.is_surplus() && now_us() < busy_at_us + IDLE_MAX_US {
        pg::reloads::reload_if_asked();
        if run_batch(&membership) {
            busy_at_us = now_us();
        }
    }
}

/// Runs the jobs of one transaction. Returns whether there were any.
fn run_batch(membership: &PoolSlot) -> bool {
    let (ends_at_us, mut had_job) = (now_us() + TRANSACTION_US, false);
    // SAFETY: no transaction is open.
    unsafe { pg_sys::StartTransactionCommand() };
    while let left_us @ 1.. = ends_at_us.saturating_sub(now_us()) {
        pgrx::check_for_interrupts();
        match membership.take_job() {
            Some((ticket, job)) => {
                membership.finish_job(ticket, run_job(&job));
                had_job = true;
            }
            None => await_request(left_us),
        }
    }
    // SAFETY: ends that transaction, which has written nothing.
    unsafe { pg_sys::CommitTransactionCommand() };
    had_job
}

/// Returns whether it has waited for the disk. An error only ends the job: the worker will meet it too, and report it.
fn run_job(job: &[u8]) -> bool {
    let watch = StallWatch::start();
    if let Some(job) = Job::parse(job) {
        let _ = pg::in_subtransaction(|| _ = pages::read_for(job));
    }
    watch.has_stalled()
}

fn await_request(time_us: u64) {
    let events = pg_sys::WL_LATCH_SET | pg_sys::WL_TIMEOUT | pg_sys::WL_EXIT_ON_PM_DEATH;
    // SAFETY: the usual wait for this process's latch.
    unsafe {
        let (latch, time_ms) = (pg_sys::MyLatch, time_us.div_ceil(1000));
        pg_sys::WaitLatch(latch, events as _, time_ms as _, pg_sys::PG_WAIT_EXTENSION);
        pg_sys::ResetLatch(latch);
    }
}
