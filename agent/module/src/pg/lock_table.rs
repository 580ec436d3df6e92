//! Reads PostgreSQL's table of heavyweight locks. Each read briefly blocks all other users of that table.

use super::scratch::Scratch;
use pgrx::pg_sys::{self, Oid};

/// A process's locks on one object of this database.
pub struct ProcessLocks<T> {
    pub object: T,
    /// 0 for a prepared transaction.
    pub pid: i32,
    /// A bit for each mode that it holds.
    modes: u32,
    /// The mode that it waits for; 0 for none.
    pub awaited: u32,
}

pub type RelationLock = ProcessLocks<Oid>;

impl<T> ProcessLocks<T> {
    /// The strongest mode that it holds; 0 for none.
    pub fn strongest(&self) -> u32 {
        self.modes.checked_ilog2().unwrap_or(0)
    }

    pub fn modes(&self) -> impl Iterator<Item = u32> {
        (1..=pg_sys::AccessExclusiveLock).filter(|mode| self.modes >> mode & 1 != 0)
    }
}

pub fn relation_locks() -> Vec<RelationLock> {
    read_locks(pg_sys::LockTagType::LOCKTAG_RELATION, |tag| {
        tag.locktag_field2.into()
    })
}

/// Each with the three numbers that name it.
pub fn advisory_locks() -> Vec<ProcessLocks<[u32; 3]>> {
    read_locks(pg_sys::LockTagType::LOCKTAG_ADVISORY, |tag| {
        [
            tag.locktag_field2,
            tag.locktag_field3,
            tag.locktag_field4.into(),
        ]
    })
}

fn read_locks<T>(
    kind: pg_sys::LockTagType::Type,
    object: fn(&pg_sys::LOCKTAG) -> T,
) -> Vec<ProcessLocks<T>> {
    let parse = |it: &pg_sys::LockInstanceData| {
        let is_wanted = u32::from(it.locktag.locktag_type) == kind
            && it.locktag.locktag_field1 == super::database_oid().to_u32();
        is_wanted.then(|| ProcessLocks {
            object: object(&it.locktag),
            pid: it.pid,
            modes: it.holdMask.cast_unsigned(),
            awaited: it.waitLockMode.cast_unsigned(),
        })
    };
    // SAFETY: the array has so many entries, and they are copied.
    unsafe {
        Scratch::new(c"pgaa lock table").run(|| {
            let all = &*pg_sys::GetLockStatusData();
            std::slice::from_raw_parts(all.locks, all.nelements as usize)
                .iter()
                .filter_map(parse)
                .collect()
        })
    }
}

/// `pg_blocking_pids()`. Needs a transaction.
pub fn blocking_pids(pid: i32) -> Vec<i32> {
    // SAFETY: the function takes an integer, and returns an array of them.
    unsafe { pgrx::direct_function_call(pg_sys::pg_blocking_pids, &[Some(pid.into())]) }
        .unwrap_or_default()
}

/// The process that runs a (sub)transaction; 0 if there is none. Needs a snapshot.
pub fn pid_of(xid: u32) -> i32 {
    // SAFETY: a running transaction is not older than the snapshot.
    unsafe { pg_sys::BackendXidGetPid(pg_sys::SubTransGetTopmostTransaction(xid.into())) }
}
