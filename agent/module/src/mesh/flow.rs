//! The limits that WAL senders set for this node's writers, in shared memory: see `docs/design/flow-control.md`.
//!
//! Times are microseconds of [`now_us`]. Nothing here takes a lock: a race only misjudges one delay.

use pgrx::{PGRXSharedMemory, PgAtomic, pg_guard, pg_shmem_init, pg_sys};
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering::Relaxed};

/// More than the peers of the largest mesh.
const SENDERS_MAX: usize = 64;

/// A WAL sender whose subscriber may slow writers.
#[derive(Default)]
pub struct Sender {
    /// 0 if this place is free.
    pub pid: AtomicI32,
    /// WAL records per second.
    pub rate: AtomicU64,
    pub until_us: AtomicU64,
    pub lag_ms: AtomicU64,
}

pub struct Flow {
    /// The mesh's. The agent sets it, the greatest lag and the senders' process IDs.
    pub database: AtomicU32,
    /// 0 turns flow control off.
    pub max_lag_s: AtomicU32,
    pub senders: [Sender; SENDERS_MAX],
    /// No limit lasts longer.
    pub limited_until_us: AtomicU64,
    /// When the limit will have paid for all commits so far, nanoseconds.
    pub paid_at_ns: AtomicU64,
    /// The sessions that are being delayed.
    pub delayed: AtomicU64,
    /// The totals of applications' writing commits.
    pub commits: AtomicU64,
    pub records: AtomicU64,
    pub delay_us: AtomicU64,
}

// SAFETY: it has no pointers.
unsafe impl PGRXSharedMemory for Flow {}

// SAFETY: nothing else in the server has this name.
static FLOW: PgAtomic<Flow> = unsafe { PgAtomic::new(c"pgaa flow") };

impl Default for Flow {
    fn default() -> Flow {
        // SAFETY: all fields are atomic integers.
        unsafe { std::mem::zeroed() }
    }
}

#[expect(unexpected_cfgs, reason = "in pgrx's macro")]
pub fn install() {
    pg_shmem_init!(FLOW = Flow::default());
}

pub fn shared() -> &'static Flow {
    FLOW.get()
}

impl Flow {
    /// The sender with the lowest limit in force.
    pub fn slowest(&self, now_us: u64) -> Option<&Sender> {
        if self.limited_until_us.load(Relaxed) <= now_us {
            return None;
        }
        let limiting = self
            .senders
            .iter()
            .filter(|it| it.until_us.load(Relaxed) > now_us);
        limiting.min_by_key(|it| it.rate.load(Relaxed))
    }
}

/// A clock that all processes share, and that is never set.
pub fn now_us() -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: writes only to `time`.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time) };
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}
