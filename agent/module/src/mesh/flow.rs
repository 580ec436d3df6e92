//! The limits that WAL senders set for this node's writers, in shared memory: see `docs/design/flow-control.md`.
//!
//! Times are microseconds of [`now_us`]. Nothing here takes a lock: a race only misjudges one delay.

use pgrx::{PGRXSharedMemory, PgAtomic, pg_shmem_init};
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering::Relaxed};

/// More than the peers of the largest mesh.
const SENDERS_MAX: usize = 64;

/// The maximum number of transaction kinds with a weight of their own.
pub const WEIGHTS_MAX: usize = 8;

/// The log has so many of the latest commits, which is more than a busy node's permitted lag.
pub const LOGGED_MAX: u64 = 1 << 15;

/// An application's commit.
pub struct LoggedCommit {
    /// The end of its record.
    pub end: AtomicU64,
    /// Stands for the set of tables that it has written.
    pub kind: AtomicU64,
    pub records: AtomicU64,
}

/// A WAL sender whose subscriber may slow writers.
#[derive(Default)]
pub struct Sender {
    /// 0 if this place is free, and negated if the subscriber is joining.
    pub pid: AtomicI32,
    /// WAL records of average cost per second.
    pub rate: AtomicU64,
    pub until_us: AtomicU64,
    pub lag_ms: AtomicU64,
    /// Kinds of transactions with the bits of their weights as `f64`. The kind of a free place is 0.
    pub weights: [(AtomicU64, AtomicU64); WEIGHTS_MAX],
    /// The weight of all other kinds.
    pub default_weight: AtomicU64,
}

impl Sender {
    /// How much of its limit a commit takes, nanoseconds.
    pub fn cost_ns(&self, kind: u64, records: u64) -> u64 {
        let mut weights = self.weights.iter();
        let own = weights.find(|(it, _)| kind != 0 && it.load(Relaxed) == kind);
        let weight = own.map_or(&self.default_weight, |(_, weight)| weight);
        let work = records as f64 * f64::from_bits(weight.load(Relaxed));
        (work * 1e9 / self.rate.load(Relaxed).max(1) as f64) as u64
    }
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
    /// A ring, which `commits` indexes.
    log: [LoggedCommit; LOGGED_MAX as usize],
}

// SAFETY: it has no pointers.
unsafe impl PGRXSharedMemory for Flow {}

static FLOW: PgAtomic<Flow> = crate::pg::shared_memory::atomic(c"pgaa flow");

impl Default for Flow {
    fn default() -> Flow {
        // SAFETY: all fields are atomic integers.
        unsafe { std::mem::zeroed() }
    }
}

pub fn install() {
    pg_shmem_init!(FLOW = Flow::default());
}

pub fn shared_state() -> &'static Flow {
    FLOW.get()
}

impl Flow {
    /// The senders whose limits are in force.
    pub fn limiting_senders(&self, now_us: u64) -> impl Iterator<Item = &Sender> {
        let has_limit = self.limited_until_us.load(Relaxed) > now_us;
        let senders = self.senders.iter().take_while(move |_| has_limit);
        senders.filter(move |it| it.until_us.load(Relaxed) > now_us)
    }

    /// The limiting sender with the lowest rate.
    pub fn slowest_sender(&self, now_us: u64) -> Option<&Sender> {
        self.limiting_senders(now_us)
            .min_by_key(|it| it.rate.load(Relaxed))
    }

    /// The place in the log of the commit with this number.
    pub fn logged_commit(&self, number: u64) -> &LoggedCommit {
        &self.log[(number % LOGGED_MAX) as usize]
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
