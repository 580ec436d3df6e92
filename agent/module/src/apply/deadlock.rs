//! Makes the local transaction the victim of a deadlock with an apply worker: see `docs/design/conflicts.md`.
//!
//! PostgreSQL aborts whichever process finds the cycle, and each waiter checks only once. So a worker leaves the check to
//! the other waiters, and signals them to repeat it. The startup process of a standby does the same.

use crate::pg::lock_waits::{self, Waiter};
use crate::pg::timer::Timer;
use pgrx::{PGRXSharedMemory, PgAtomic, pg_shmem_init, pg_sys};
use std::ffi::c_int;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering::Relaxed};

/// A bulk change may meet thousands of deadlocks, and each delays it by up to this time.
const TICK_MS: c_int = 10;

/// A younger worker checks from this tick on. By then the local transactions have left the cycle.
const YOUNGER_WORKERS_FROM: u32 = 16;

/// The worker itself checks from this tick on.
const OWN_CHECK_FROM: u32 = 64;

/// One for each peer of the largest mesh.
const WORKERS_MAX: usize = 64;

/// The process IDs of the mesh's apply workers; 0 in a free slot.
struct Workers([AtomicI32; WORKERS_MAX]);

impl Default for Workers {
    fn default() -> Workers {
        Workers([const { AtomicI32::new(0) }; WORKERS_MAX])
    }
}

// SAFETY: it has no pointers.
unsafe impl PGRXSharedMemory for Workers {}

static WORKERS: PgAtomic<Workers> = crate::pg::shared_memory::atomic(c"pgaa apply workers");

static TIMER: OnceLock<Timer> = OnceLock::new();

/// The start of the lock wait that the timer has found last, and for how many ticks it has lasted.
static WAIT_START: AtomicU64 = AtomicU64::new(0);
static TICKS: AtomicU32 = AtomicU32::new(0);

pub fn install() {
    pg_shmem_init!(WORKERS = Workers::default());
}

/// Call it once in an apply worker of the mesh.
pub fn register_worker() {
    extern "C-unwind" fn on_exit(_code: c_int, _argument: pg_sys::Datum) {
        replace_worker(std::process::id().cast_signed(), 0);
    }
    // SAFETY: the callback takes no argument. The timer's handler only reads shared memory and sends signals.
    unsafe {
        pg_sys::before_shmem_exit(Some(on_exit), 0.into());
        TIMER.get_or_init(|| Timer::new(on_tick));
    }
    replace_worker(0, std::process::id().cast_signed());
}

fn replace_worker(old: i32, new: i32) {
    let mut slots = WORKERS.get().0.iter();
    slots.any(|slot| slot.compare_exchange(old, new, Relaxed, Relaxed).is_ok());
}

/// Call it before the worker applies a message.
pub fn start_timer() {
    TIMER.get().inspect(|timer| timer.start(TICK_MS));
}

/// Call it before the worker sleeps without a lock wait, so that the timer doesn't wake it.
pub fn pause_timer() {
    TIMER.get().inspect(|timer| timer.stop());
}

extern "C-unwind" fn on_tick() {
    let Some(own) = lock_waits::own_wait() else {
        return;
    };
    if WAIT_START.swap(own.since, Relaxed) != own.since {
        TICKS.store(0, Relaxed);
    }
    // Each check locks the whole lock table, so they become rarer while the wait lasts.
    let ticks = TICKS.fetch_add(1, Relaxed).wrapping_add(1);
    if !ticks.is_power_of_two() {
        return;
    }
    // Only its own check makes autovacuum release a table.
    let mut must_check = own.awaits_relation;
    for other in lock_waits::all_waiters().filter(|other| other.pid != own.pid) {
        if is_worker(&other) && !is_younger(other.xid, own.xid) {
            must_check = true;
        } else if !is_worker(&other) || ticks >= YOUNGER_WORKERS_FROM {
            other.request_deadlock_check();
        }
    }
    if must_check && ticks >= OWN_CHECK_FROM {
        own.request_deadlock_check();
    }
}

fn is_worker(process: &Waiter) -> bool {
    let mut slots = WORKERS.get().0.iter();
    slots.any(|slot| slot.load(Relaxed) == process.pid)
}

/// The younger of two workers' transactions is retried, so a large one finishes. One without an ID has nothing to lose.
fn is_younger(xid: u32, other: u32) -> bool {
    xid == 0 || other != 0 && xid.wrapping_sub(other).cast_signed() > 0
}

#[cfg(test)]
mod tests {
    use super::is_younger;

    #[test]
    fn of_two_workers_the_later_transaction_yields() {
        for (younger, older) in [(8, 7), (3, u32::MAX), (0, 7), (0, u32::MAX - 7)] {
            assert!(is_younger(younger, older) && !is_younger(older, younger));
        }
    }
}
