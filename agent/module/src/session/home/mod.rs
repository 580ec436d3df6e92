//! Lets applications write only while this server is the home: see `docs/design/home-lease.md`.

pub mod calls;
pub mod displaced;
mod functions;
mod lease;
mod session;
pub mod ties;

pub use functions::fence_function;
pub use session::{
    acknowledge_commit, fence_utility, fence_writes, has_one_writer, require_home, with_home_hint,
};

use lease::Lease;
use pgrx::{PGRXSharedMemory, PgLwLock, pg_guard, pg_shmem_init, pg_sys};

/// A node's name with its terminator.
type Name = [u8; 64];

/// A restart of the server resets it, which closes the lease.
struct Shared {
    lease: Lease,
    /// The home, for error messages; empty if unknown.
    home: Name,
    /// The time until which scheduled jobs run here, in a mesh without the lease.
    jobs_until: u64,
}

// SAFETY: plain data without pointers.
unsafe impl PGRXSharedMemory for Shared {}

// SAFETY: nothing else in the server has this name.
static SHARED: PgLwLock<Shared> = unsafe { PgLwLock::new(c"pgaa home lease") };

#[expect(unexpected_cfgs, reason = "in pgrx's macro")]
pub fn install() {
    pg_shmem_init!(
        SHARED = Shared {
            lease: Lease::default(),
            home: [0; 64],
            jobs_until: 0,
        }
    );
    session::install();
}

/// Is this the node on which scheduled jobs run?
pub fn runs_jobs() -> bool {
    let (shared, now) = (SHARED.share(), boot_time_ms());
    now < shared.jobs_until || shared.lease.writable_term(now).is_some()
}

/// Milliseconds since the machine booted, including the time in which it was suspended.
fn boot_time_ms() -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: writes only to `time`. If it fails, every lease has expired.
    match unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) } {
        0 => time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000,
        _ => u64::MAX,
    }
}
