//! Lets a role write only while this server is its home: see `docs/design/home-lease.md`.

pub mod calls;
mod functions;
mod lease;
pub mod roles;
mod session;
mod tickets;
pub mod ties;
pub mod undo_log;

pub use functions::fence_function;
pub use lease::MESH;
pub use session::{
    acknowledge_commit, fence_utility, fence_writes, is_fenced, require_home, with_home_hint,
};

use crate::mesh::worker;
use crate::pg::{self, boot_time_ms};
use lease::Lease;
use pgrx::{PGRXSharedMemory, PgLwLock, pg_shmem_init, pg_sys};

/// A node's name with its terminator.
type Name = [u8; 64];

/// The number of entries for homes: twice the number of sites that can have roles, plus one for the mesh.
const HOMES_MAX: usize = 33;

/// A term of one home.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Term {
    home: u64,
    number: u64,
}

#[derive(Clone, Copy)]
struct Home {
    /// The home's number, or `None` until an agent uses this entry. An entry in use never moves, because sessions hold pointers to its
    /// lease.
    number: Option<u64>,
    lease: Lease,
    /// The number and the ID of the last term that this server has recorded in `pgaa.term`.
    recorded: Option<(u64, u64)>,
    /// The name of the node that holds the home, for error messages; empty if unknown.
    holder: Name,
}

/// The module's state of the homes in shared memory. A restart of the server resets it, which closes the leases.
struct Shared {
    homes: [Home; HOMES_MAX],
    /// The time until which scheduled jobs run here, in a mesh without the lease.
    jobs_until: u64,
}

impl Shared {
    fn home(&self, number: u64) -> Option<&Home> {
        self.homes.iter().find(|it| it.number == Some(number))
    }

    /// The entry of a home. A new home takes a free entry. `None` if the home is new and all entries are in use.
    fn home_mut(&mut self, number: u64) -> Option<&mut Home> {
        let mut homes = self.homes.iter_mut();
        homes.find_map(|it| (*it.number.get_or_insert(number) == number).then_some(it))
    }

    /// The term in which a transaction of this home that begins now may write.
    fn writable_term(&self, home: u64) -> Option<Term> {
        let number = self.home(home)?.lease.writable_term(boot_time_ms())?;
        Some(Term { home, number })
    }

    fn covers(&self, term: Term) -> bool {
        self.home(term.home)
            .is_some_and(|it| it.lease.covers(term.number, boot_time_ms()))
    }
}

// SAFETY: plain data without pointers.
unsafe impl PGRXSharedMemory for Shared {}

static SHARED: PgLwLock<Shared> = pg::shared_memory::locked(c"pgaa home lease");

pub fn install() {
    pg_shmem_init!(
        SHARED = Shared {
            homes: [Home {
                number: None,
                lease: Lease::default(),
                recorded: None,
                holder: [0; 64],
            }; HOMES_MAX],
            jobs_until: 0,
        }
    );
    roles::install();
    undo_log::install();
    session::install();
}

/// Is this the node on which scheduled jobs run?
pub fn runs_jobs() -> bool {
    let shared = SHARED.share();
    boot_time_ms() < shared.jobs_until || shared.writable_term(MESH).is_some()
}

/// Takes the lock that keeps a home's latest term from changing. Sessions that commit or apply the home's transactions take it in share
/// mode. Each home has its own lock, so that a failover doesn't wait for another site's transaction.
pub fn lock_latest_term(home: u64, mode: u32) {
    let class = pg::relation_oid(worker::own_schema(), c"term");
    // SAFETY: takes a lock, which the end of the transaction releases.
    unsafe { pg_sys::LockDatabaseObject(class, (home as u32).into(), 0, mode.cast_signed()) };
}
