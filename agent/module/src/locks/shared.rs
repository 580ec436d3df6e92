//! What sessions and the lock worker share. A session that needs no request only reads and writes atomics here.

use super::known_tables::KnownTable;
use crate::mesh::streams::Inline;
use crate::pg::processes;
use crate::pg::shared_memory::{self, Area};
use pgaa_locks::{Block, Mode, Need, Position, SequenceId};
use pgrx::{PGRXSharedMemory, PgLwLock, pg_shmem_init};
use std::cell::UnsafeCell;
use std::ffi::c_void;
use std::ptr::null_mut;
use std::sync::atomic::{
    AtomicBool, AtomicI32, AtomicI64, AtomicU32, AtomicU64, AtomicUsize,
    Ordering::{Release, SeqCst},
};

/// The maximum sizes of an encoded request, reply and report.
pub const REQUEST_BYTES_MAX: usize = 16 << 10;
const REPLY_BYTES_MAX: usize = 800;

const REPORT_BYTES_MAX: usize = 256 << 10;

/// A fixed-size table that is indexed by a hash modulo `N`. Colliding hashes share an entry.
pub struct Hashed<T, const N: usize>([T; N]);

impl<T, const N: usize> Hashed<T, N> {
    pub fn at(&self, hash: u64) -> &T {
        &self.0[(hash % N as u64) as usize]
    }

    pub fn all(&self) -> &[T] {
        &self.0
    }
}

#[repr(C)]
pub struct Shared {
    /// The lock worker's process ID, and once it is ready, its index in PostgreSQL's process array plus one. Both are 0 while none runs.
    pub worker: AtomicI32,
    pub worker_place: AtomicUsize,
    /// When a process last tried to start one.
    pub started_at: AtomicU64,
    /// Rises with each worker. Grants end with their worker.
    pub generation: AtomicU64,
    /// Names the Unix socket on which the worker accepts the sessions of `pipe.rs`.
    pub socket: AtomicU64,
    /// This node's number in the protocol.
    pub node: AtomicU32,
    /// From this time on, sessions need a request for any row.
    pub open_until: AtomicU64,
    /// Has any session locked a row since the server started?
    pub has_writers: AtomicBool,
    /// How many watches cover the rows with this hash. A collision only costs a needless local request.
    pub watches: Hashed<AtomicU32, 65_521>,
    /// The hashes of the usable reservations. If two collide, the second isn't used.
    pub usable: Hashed<AtomicU64, 8_191>,
    /// For each table, the end of the last commit that has held rows of it.
    pub last_commits: Hashed<AtomicU64, 4_093>,
    /// The end of the last commit of any application.
    pub last_commit: AtomicU64,
    /// The wall-clock time by which the last serializable commit of a peer was visible.
    pub serialized_at: AtomicI64,
    /// For each origin, a local transaction ID that is not older than the origin's last serializable commit; or 0.
    pub serialized_xids: Hashed<AtomicU32, 251>,
    /// The tables in which apply workers have found conflicts, until the worker takes them.
    pub conflicts: Hashed<AtomicU32, 61>,
    pub known_tables: Hashed<Guarded<KnownTable>, 2_039>,
    pub sequences: Hashed<SequenceState, 509>,
    pub counter_moves: Hashed<MoveCounts, 1_021>,
    /// See `moves.rs`.
    pub partition_movers: Hashed<AtomicU32, 4_093>,
    /// The wall-clock time at which the last absence of any peer ended; `i64::MAX` while one lasts.
    pub absence_ended_at: AtomicI64,
    /// The number of the last report that was requested, and that of the last request that `report` answers.
    pub reports: [AtomicU64; 2],
    pub report: Guarded<Inline<u8, REPORT_BYTES_MAX>>,
}

/// What the worker publishes about the sequences that share a hash.
pub struct SequenceState {
    /// Rises whenever their blocks change.
    pub changes: AtomicU64,
    /// Their recent blocks, the newest first.
    pub recent: Guarded<[(SequenceId, Block); 8]>,
}

/// How often sessions have moved the counters of the sequences with one hash.
pub struct MoveCounts {
    pub begun: AtomicU64,
    pub ended: AtomicU64,
}

/// The state of one process.
#[repr(C, align(64))]
pub struct Slot {
    /// Identifies the process's transaction from its first row lock on; 0 otherwise.
    pub serial: AtomicU64,
    /// Is it committing? Its commit may then be visible before `last_commits` records it.
    pub is_committing: AtomicBool,
    pub has_mail: AtomicBool,
    /// Its process ID while it may hold advisory locks beyond its transaction.
    pub advisory_pid: AtomicI32,
    /// The number of the site's home that has admitted its transaction; 0 otherwise.
    pub home: AtomicU64,
    /// The tables in which its transaction takes locks.
    pub tables: Filter,
    /// The locks that it is about to take in this server, as [`with_mode`] names them.
    pub entering: Filter,
    /// The locks that it holds, and that a granter can't look up in an index.
    pub unindexed: Filter,
    pub mailbox: Guarded<Mailbox>,
}

/// Holds all that a session has to tell the worker, so that it never waits to do so.
#[derive(Default)]
pub struct Mailbox {
    /// The session's last request, until the worker takes it.
    pub request: Option<(i32, Inline<u8, REQUEST_BYTES_MAX>)>,
    /// The session releases its grants from this request number on, at this position. The worker handles this before `request`.
    pub release: Option<(u64, Position)>,
    /// Has the transaction that releases them been prepared?
    pub is_prepared: bool,
    /// The number of a request, and the reply to it.
    pub reply: Option<(u64, Inline<u8, REPLY_BYTES_MAX>)>,
    /// Its request for values of a sequence, with a number.
    pub need: Option<(u64, Need)>,
    /// The number of that request, and the block that answers it, with [`SequenceState::changes`] at that time.
    pub values: Option<(u64, Option<(Block, u64)>)>,
}

/// A value under the one lightweight lock of this file.
pub struct Guarded<T>(UnsafeCell<T>);

impl<T> Guarded<T> {
    pub fn with<R>(&self, work: impl FnOnce(&mut T) -> R) -> R {
        let _guard = GUARD.exclusive();
        // SAFETY: each access has the lock.
        work(unsafe { &mut *self.0.get() })
    }
}

#[derive(Default)]
struct Nothing(#[expect(dead_code, reason = "shared memory can't be empty")] u8);

// SAFETY: it contains no pointer.
unsafe impl PGRXSharedMemory for Nothing {}

static GUARD: PgLwLock<Nothing> = crate::pg::shared_memory::locked(c"pgaa lock requests");

static mut SHARED: *mut Shared = null_mut();
static mut SLOTS: *mut Slot = null_mut();

pub fn install() {
    pg_shmem_init!(GUARD = Nothing::default());
    // SAFETY: only the postmaster runs. Zeros are valid for all fields but the mailboxes.
    let (attach_shared, attach_slots) = unsafe {
        (
            |area: *mut c_void| SHARED = area.cast(),
            |area: *mut c_void| {
                SLOTS = area.cast();
                (0..processes::count()).for_each(|index| {
                    UnsafeCell::raw_get(&raw const (*SLOTS.add(index)).mailbox.0)
                        .write(Mailbox::default())
                });
            },
        )
    };
    shared_memory::reserve(Area {
        name: c"pgaa locks",
        size: size_of::<Shared>,
        initialise: attach_shared,
    });
    shared_memory::reserve(Area {
        name: c"pgaa lock slots",
        size: || processes::count() * size_of::<Slot>(),
        initialise: attach_slots,
    });
}

pub fn shared() -> &'static Shared {
    // SAFETY: every process that connects to a database has the shared memory.
    unsafe { &*SHARED }
}

/// The slots, in the order of PostgreSQL's processes.
pub fn slots() -> &'static [Slot] {
    // SAFETY: as for `shared`.
    unsafe { std::slice::from_raw_parts(SLOTS, processes::count()) }
}

pub fn own_slot() -> &'static Slot {
    &slots()[processes::own_place()]
}

pub fn wake_worker() {
    shared()
        .worker_place
        .load(SeqCst)
        .checked_sub(1)
        .inspect(|place| processes::wake(*place));
}

pub fn is_worker_ready() -> bool {
    shared().worker_place.load(SeqCst) != 0
}

/// The hash of a row's lock in one mode.
pub fn with_mode(row: u64, mode: Mode) -> u64 {
    let number = super::ROW_MODES
        .iter()
        .position(|it| *it == mode)
        .unwrap_or(0);
    row.wrapping_add(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(number as u64))
}

/// A Bloom filter that only its slot's process changes.
pub struct Filter(Hashed<AtomicU64, 128>);

/// The bits that an insert has set. Undo them in reverse order.
pub struct Inserted(&'static AtomicU64, u64);

impl Filter {
    fn bits(&self, hash: u64) -> (&AtomicU64, u64) {
        (self.0.at(hash), 1 << (hash >> 58) | 1 << (hash >> 52 & 63))
    }

    pub fn contains(&self, hash: u64) -> bool {
        let (word, bits) = self.bits(hash);
        word.load(SeqCst) & bits == bits
    }

    /// `None` if all bits of the hash were already set.
    pub fn insert(&'static self, hash: u64) -> Option<Inserted> {
        let (word, bits) = self.bits(hash);
        let new = bits & !word.fetch_or(bits, SeqCst);
        (new != 0).then_some(Inserted(word, new))
    }
}

impl Inserted {
    pub fn undo(self) {
        self.0.store(self.0.load(SeqCst) & !self.1, Release);
    }
}
