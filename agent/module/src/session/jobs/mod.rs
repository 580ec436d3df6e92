//! Keeps the schedulers of pg_cron and pg_partman from working on any node but the home: see `docs/extensions.md`.
//!
//! They are checked whenever they commit, first when they connect.

mod missed;

use super::home;
use crate::mesh::termination;
use crate::mesh::{own_table, worker};
use crate::pg::{self, boot_time_ms};
use pgrx::pg_sys::{self, XactEvent};
use std::cell::Cell;

/// How often a scheduler that waits checks whether its node is the home.
const CHECK_MS: i64 = 500;

/// pg_cron starts once its node has been the home for this long. A former home whose agent has died runs jobs for 4 s more, and its records
/// of those jobs have to arrive first.
const CRON_DELAY_MS: u64 = 5000;

thread_local! {
    static COMMITS: Cell<u8> = const { Cell::new(0) };
}

pub fn install() {
    pg::on_transaction(on_transaction);
}

fn follows_home() -> bool {
    own_table::is_on(c"jobs_follow_home")
}

fn on_transaction(event: XactEvent::Type) {
    if event != XactEvent::XACT_EVENT_PRE_COMMIT {
        return;
    }
    let is_cron = match worker::entry_point() {
        Some(b"PgCronLauncherMain") => true,
        // pg_partman's launcher starts one such worker per round. So on a node that isn't the home, a round is always waiting.
        Some(b"pg_partman_bgw_run_maint") => false,
        _ => return,
    };
    let earlier = COMMITS.replace(COMMITS.get().saturating_add(1));
    if earlier == 0 {
        await_home(if is_cron { CRON_DELAY_MS } else { 0 });
    } else if !home::runs_jobs() && follows_home() {
        // The postmaster starts pg_cron's launcher again a second after a failure. It has no jobs in memory then.
        // SAFETY: the exit aborts the transaction.
        unsafe { pg_sys::proc_exit(is_cron.into()) };
    } else if earlier == 1 && is_cron && follows_home() {
        missed::schedule_missed_minutes();
    } else if is_cron {
        missed::skip_minutes_before_new_jobs();
    }
}

/// Holds nothing that a vacuum or an index build would wait for. Returns early for a shutdown, which the scheduler notices itself.
fn await_home(delay_ms: u64) {
    termination::watch_termination();
    // SAFETY: this transaction has only read catalogs. Its end releases the lock only if that is held.
    unsafe { pg_sys::VirtualXactLockTableCleanup() };
    let mut since = None;
    while follows_home() && !termination::is_terminated() {
        let now = boot_time_ms();
        since = home::runs_jobs().then(|| since.unwrap_or(now));
        if since.is_some_and(|it| now - it >= delay_ms) {
            return;
        }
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
