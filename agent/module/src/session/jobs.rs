//! Keeps the schedulers of pg_cron and pg_partman from working on any node but the home: see `docs/extensions.md`.
//!
//! They are checked whenever they commit, first when they connect.

use super::home;
use crate::mesh::termination;
use crate::mesh::{own_table, worker};
use crate::pg;
use pgrx::pg_sys::{self, XactEvent};
use std::cell::Cell;

/// How often a scheduler that waits checks whether its node is the home.
const CHECK_MS: i64 = 500;

thread_local! {
    static IS_CONNECTED: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    pg::on_transaction(on_transaction);
}

fn may_work() -> bool {
    home::runs_jobs() || !own_table::is_on(c"jobs_follow_home")
}

fn on_transaction(event: XactEvent::Type) {
    if event != XactEvent::XACT_EVENT_PRE_COMMIT {
        return;
    }
    let exit_code = match worker::entry_point() {
        // The postmaster starts it again after a second. It has no jobs in memory then.
        Some(b"PgCronLauncherMain") => 1,
        // Its launcher starts one for each round.
        Some(b"pg_partman_bgw_run_maint") => 0,
        _ => return,
    };
    if !IS_CONNECTED.replace(true) {
        await_home();
    } else if !may_work() {
        // SAFETY: the exit aborts the transaction.
        unsafe { pg_sys::proc_exit(exit_code) };
    }
}

/// Holds nothing that a vacuum or an index build would wait for. Returns early for a shutdown, which the scheduler notices itself.
fn await_home() {
    termination::watch_termination();
    // SAFETY: this transaction has only read catalogs. Its end releases the lock only if that is held.
    unsafe { pg_sys::VirtualXactLockTableCleanup() };
    while !may_work() && !termination::is_terminated() {
        let events = pg_sys::WL_LATCH_SET | pg_sys::WL_TIMEOUT | pg_sys::WL_EXIT_ON_PM_DEATH;
        // SAFETY: no scan is open. The latch is this process's.
        unsafe {
            pg_sys::InvalidateCatalogSnapshot();
            pg_sys::WaitLatch(
                pg_sys::MyLatch,
                events as i32,
                CHECK_MS,
                pg_sys::PG_WAIT_EXTENSION,
            );
            pg_sys::ResetLatch(pg_sys::MyLatch);
            pg_sys::AcceptInvalidationMessages();
        }
        pgrx::check_for_interrupts();
    }
}
