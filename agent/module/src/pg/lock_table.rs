//! Reads the table of heavyweight locks. That blocks all other users of it for a moment.

use super::scratch::Scratch;
use pgrx::pg_sys::{self, Oid};

/// A process's locks on a relation of this database.
pub struct RelationLock {
    pub relation: Oid,
    /// 0 for a prepared transaction.
    pub pid: i32,
    /// The strongest mode that it holds, and the mode that it waits for; 0 for none.
    pub held: u32,
    pub awaited: u32,
}

pub fn relation_locks() -> Vec<RelationLock> {
    let parse = |it: &pg_sys::LockInstanceData| {
        let is_relation =
            u32::from(it.locktag.locktag_type) == pg_sys::LockTagType::LOCKTAG_RELATION;
        (is_relation && it.locktag.locktag_field1 == super::database_oid().to_u32()).then(|| {
            RelationLock {
                relation: it.locktag.locktag_field2.into(),
                pid: it.pid,
                held: it.holdMask.checked_ilog2().unwrap_or(0),
                awaited: it.waitLockMode.cast_unsigned(),
            }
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
