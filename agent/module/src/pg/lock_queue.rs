//! Takes a table's lock without waiting for its holders, and lets chosen processes acquire conflicting locks anyway.
//!
//! PostgreSQL has no lock that stops sessions before they parse a statement, and lets replication through. The process that holds
//! such a lock MUST NOT rely on it to exclude anybody.

use super::{patch, processes};
use pgrx::pg_sys::{self, LOCKMODE, LOCKTAG, Oid, PGPROC, ProcWaitStatus};

/// [`force`] briefly substitutes this for PostgreSQL's lock conflict table, in this process only.
static NO_CONFLICTS: [pg_sys::LOCKMASK; pg_sys::MAX_LOCKMODES as usize] = [0; _];

pub fn relation_tag(relation: Oid) -> LOCKTAG {
    LOCKTAG {
        locktag_field1: super::database_oid().into(),
        locktag_field2: relation.into(),
        locktag_type: pg_sys::LockTagType::LOCKTAG_RELATION as u8,
        locktag_lockmethodid: pg_sys::DEFAULT_LOCKMETHOD as u8,
        ..Default::default()
    }
}

/// Does this process have the lock in exactly this mode?
pub fn is_held(tag: &LOCKTAG, mode: u32) -> bool {
    // SAFETY: reads a table of this process.
    unsafe {
        pg_sys::LockHeldByMe(
            tag,
            mode as LOCKMODE,
            #[cfg(any(feature = "pg17", feature = "pg18"))]
            false,
        )
    }
}

/// Takes a lock as usual. Returns false if it would have to wait. An error jumps over the caller's frame, which must own nothing.
pub fn acquire(tag: &LOCKTAG, mode: u32, outlasts_transaction: bool, waits: bool) -> bool {
    // Not pgrx's wrapper, which would raise errors again without their position, context and object names.
    unsafe extern "C-unwind" {
        fn LockAcquire(
            tag: &LOCKTAG,
            mode: u32,
            outlasts_transaction: bool,
            never_waits: bool,
        ) -> pg_sys::LockAcquireResult::Type;
    }
    // SAFETY: PostgreSQL checks the tag and the mode.
    unsafe {
        LockAcquire(tag, mode, outlasts_transaction, !waits)
            != pg_sys::LockAcquireResult::LOCKACQUIRE_NOT_AVAIL
    }
}

/// Locks relations until [`release`] or the abort of a transaction, whoever else holds them. An error must end the process.
pub fn force(relations: &[Oid], mode: u32) {
    // SAFETY: the table has an entry for each mode, and is restored before any other lock is taken. Standbys don't need this lock, and
    // logging it would start a transaction.
    unsafe {
        let entry =
            &raw const (*pg_sys::GetLockTagsMethodTable(&relation_tag(Oid::INVALID))).conflictTab;
        let replace = |table: *const pg_sys::LOCKMASK| {
            patch::overwrite_entry(entry.cast(), table.cast()).is_ok()
        };
        let (conflicts, level) = (entry.read_volatile(), pg_sys::wal_level);
        pg_sys::wal_level = pg_sys::WalLevel::WAL_LEVEL_MINIMAL as _;
        let lock = |it: &Oid| {
            pg_sys::LockAcquire(&relation_tag(*it), mode as LOCKMODE, true, true)
                != pg_sys::LockAcquireResult::LOCKACQUIRE_NOT_AVAIL
        };
        let has_all = replace(NO_CONFLICTS.as_ptr()) && relations.iter().all(lock);
        pg_sys::wal_level = level;
        if !replace(conflicts) || !has_all {
            pgrx::error!("pgaa's server module can't lock tables in this build of PostgreSQL");
        }
    }
}

pub fn release(relation: Oid, mode: u32) {
    // SAFETY: PostgreSQL only warns if it isn't held.
    unsafe { pg_sys::LockRelease(&relation_tag(relation), mode as LOCKMODE, true) };
}

/// Call it before the process exits. PostgreSQL releases such locks only when a transaction aborts.
pub fn release_all() {
    // SAFETY: no transaction runs any more.
    unsafe { pg_sys::LockReleaseAll(pg_sys::DEFAULT_LOCKMETHOD as _, true) };
}

/// A process that waited for a relation of this database a moment ago.
pub struct QueuedProcess {
    pub pid: i32,
    /// The leader of its parallel query, or else itself.
    pub leader: i32,
    pub relation: Oid,
    pub mode: u32,
    pub is_wal_sender: bool,
    process: *mut PGPROC,
}

pub fn all_queued() -> impl Iterator<Item = QueuedProcess> {
    let read = |place: usize| {
        let process = processes::entry(place);
        // SAFETY: aligned reads of these fields are atomic, and the pointers stay in shared memory. WAL senders have the last places.
        unsafe {
            let lock = std::ptr::NonNull::new((&raw const (*process).waitLock).read_volatile())?;
            let tag = (&raw const (*lock.as_ptr()).tag).read_volatile();
            let (relation, leader) = (
                tag.locktag_field2.into(),
                (&raw const (*process).lockGroupLeader).read_volatile(),
            );
            is_relation(&tag, relation).then(|| QueuedProcess {
                pid: processes::pid_at(place),
                leader: leader
                    .as_ref()
                    .map_or_else(|| processes::pid_at(place), |it| it.pid),
                relation,
                mode: (&raw const (*process).waitLockMode)
                    .read_volatile()
                    .cast_unsigned(),
                is_wal_sender: place + pg_sys::max_wal_senders as usize >= processes::count(),
                process,
            })
        }
    };
    (0..processes::count()).filter_map(read)
}

fn is_relation(tag: &LOCKTAG, relation: Oid) -> bool {
    let fields = |it: &LOCKTAG| (it.locktag_type, it.locktag_field1, it.locktag_field2);
    fields(tag) == fields(&relation_tag(relation))
}

impl QueuedProcess {
    /// Grants the awaited lock, unless it conflicts with a holder other than the calling process.
    pub fn pass(&self) {
        let tag = relation_tag(self.relation);
        let own: Vec<usize> = (1..=pg_sys::AccessExclusiveLock)
            .filter(|it| is_held(&tag, *it))
            .map(|it| it as usize)
            .collect();
        // SAFETY: as `ProcLockWakeup()`. The counts are restored under the same lock.
        self.if_waiting(|process, _| unsafe {
            let (lock, entry, mode) = (
                (*process).waitLock,
                (*process).waitProcLock,
                (*process).waitLockMode,
            );
            own.iter().for_each(|it| (*lock).granted[*it] -= 1);
            let conflicts =
                pg_sys::LockCheckConflicts(pg_sys::GetLocksMethodTable(lock), mode, lock, entry);
            own.iter().for_each(|it| (*lock).granted[*it] += 1);
            if !conflicts {
                pg_sys::GrantLock(lock, entry, mode);
                pg_sys::ProcWakeup(process, ProcWaitStatus::PROC_WAIT_STATUS_OK);
            }
        });
    }

    /// Ends its wait with "deadlock detected".
    pub fn fail(&self) {
        // SAFETY: as `CheckDeadLock()`.
        self.if_waiting(|process, hash| unsafe {
            pg_sys::RemoveFromWaitQueue(process, hash);
            pg_sys::SetLatch(&raw mut (*process).procLatch);
        });
    }

    /// Runs `work` under the lock of the queue, with the hash of its tag.
    fn if_waiting(&self, work: impl FnOnce(*mut PGPROC, u32)) {
        // SAFETY: as `LockHashPartitionLock()`. Nobody leaves or enters this queue without that lock.
        unsafe {
            let hash = pg_sys::LockTagHashCode(&relation_tag(self.relation));
            let place = pg_sys::LOCK_MANAGER_LWLOCK_OFFSET + hash % pg_sys::NUM_LOCK_PARTITIONS;
            let partition = &raw mut (*pg_sys::MainLWLockArray.add(place as usize)).lock;
            pg_sys::LWLockAcquire(partition, pg_sys::LWLockMode::LW_EXCLUSIVE);
            let awaited = (&raw const (*self.process).waitLock)
                .read_volatile()
                .as_ref();
            if awaited.is_some_and(|it| is_relation(&it.tag, self.relation))
                && (*self.process).pid == self.pid
            {
                work(self.process, hash);
            }
            pg_sys::LWLockRelease(partition);
        }
    }
}
