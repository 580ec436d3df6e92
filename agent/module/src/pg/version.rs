//! The versions of a row in a heap, and the transactions that lock them.

use super::{Relation, Row};
use pgrx::pg_sys::{self, ItemPointerData, LockTupleMode, MultiXactStatus};
use std::cell::UnsafeCell;
use std::ptr::null_mut;

/// `MovedPartitionsOffsetNumber`
const MOVED: u16 = 0xfffd;

/// A transaction that has locked, updated or deleted a version. It may have ended.
#[derive(Clone, Copy)]
pub struct Locker {
    pub xid: u32,
    pub mode: LockTupleMode::Type,
    pub replaces: bool,
}

/// A version on a pinned page, whether visible or not.
pub struct Version<'a> {
    table: &'a Relation,
    tuple: UnsafeCell<pg_sys::HeapTupleData>,
    buffer: pg_sys::Buffer,
    pub lockers: Vec<Locker>,
    successor: ItemPointerData,
}

/// Where the committed updates of a version lead.
pub enum Newest<'a> {
    Live(Version<'a>),
    /// The row is deleted. Has the ID of the deleting transaction, or 0 if that is no longer known.
    Deleted(u32),
    /// The current transaction has replaced it.
    Replaced,
}

pub fn is_current(xid: u32) -> bool {
    // SAFETY: reads the state of this process.
    unsafe { pg_sys::TransactionIdIsCurrentTransactionId(xid.into()) }
}

pub fn is_running(xid: u32) -> bool {
    // SAFETY: the function takes its own lock.
    unsafe { pg_sys::TransactionIdIsInProgress(xid.into()) }
}

/// PostgreSQL requires the check for a running transaction before the lookup in the commit log.
fn has_committed(xid: u32) -> bool {
    // SAFETY: the ID is from a version that vacuum has not removed, so its status is kept.
    !is_running(xid) && unsafe { pg_sys::TransactionIdDidCommit(xid.into()) }
}

impl<'a> Version<'a> {
    /// `None` if that place is unused, or the table is no heap.
    pub fn read(table: &'a Relation, place: ItemPointerData) -> Option<Version<'a>> {
        let (mut tuple, mut buffer) = (
            pg_sys::HeapTupleData {
                t_self: place,
                ..Default::default()
            },
            0,
        );
        // SAFETY: the pin keeps the tuple in its place, and the lock keeps the fields of its header together.
        let (xmax, flags, successor) = unsafe {
            if !table.is_heap()
                || !pg_sys::heap_fetch(
                    table.as_ptr(),
                    &raw mut pg_sys::SnapshotAnyData,
                    &mut tuple,
                    &mut buffer,
                    false,
                )
            {
                return None;
            }
            pg_sys::LockBuffer(buffer, pg_sys::BUFFER_LOCK_SHARE as i32);
            let header = &*tuple.t_data;
            let fields = (
                header.t_choice.t_heap.t_xmax.into(),
                [header.t_infomask, header.t_infomask2].map(u32::from),
                header.t_ctid,
            );
            pg_sys::LockBuffer(buffer, pg_sys::BUFFER_LOCK_UNLOCK as i32);
            fields
        };
        Some(Version {
            table,
            tuple: tuple.into(),
            buffer,
            lockers: read_lockers(xmax, flags),
            successor,
        })
    }

    /// Follows the updates of the version at this place.
    pub fn newest(table: &'a Relation, mut place: ItemPointerData) -> Newest<'a> {
        let mut writer = None;
        loop {
            let version = Version::read(table, place);
            let Some(version) =
                version.filter(|it| writer.is_none_or(|xid| xid == it.row().raw_xmin()))
            else {
                return Newest::Deleted(0);
            };
            let replacer = match version.lockers.iter().find(|it| it.replaces) {
                Some(it) if is_current(it.xid) => return Newest::Replaced,
                Some(it) if has_committed(it.xid) => it.xid,
                Some(_) | None => return Newest::Live(version),
            };
            if version.successor.ip_posid == MOVED || version.is_at(version.successor) {
                return Newest::Deleted(replacer);
            }
            (place, writer) = (version.successor, Some(replacer));
        }
    }

    pub fn row(&self) -> Row<'_> {
        // SAFETY: the page is pinned until the drop.
        unsafe { Row::new(self.table, self.tuple.get()) }
    }

    pub fn is_at(&self, place: ItemPointerData) -> bool {
        let id = |it: ItemPointerData| (it.ip_blkid.bi_hi, it.ip_blkid.bi_lo, it.ip_posid);
        // SAFETY: nothing changes the tuple.
        id(unsafe { (*self.tuple.get()).t_self }) == id(place)
    }
}

impl Drop for Version<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // SAFETY: it is pinned.
            unsafe { pg_sys::ReleaseBuffer(self.buffer) }
        }
    }
}

/// As `README.tuplock` describes the two words of flags.
fn read_lockers(xmax: u32, [flags, more_flags]: [u32; 2]) -> Vec<Locker> {
    let is_lock_only = flags & pg_sys::HEAP_XMAX_LOCK_ONLY != 0;
    if xmax == 0 || flags & pg_sys::HEAP_XMAX_INVALID != 0 {
        return Vec::new();
    } else if flags & pg_sys::HEAP_XMAX_IS_MULTI != 0 {
        return read_members(xmax, is_lock_only);
    }
    let mode = match flags & pg_sys::HEAP_LOCK_MASK {
        pg_sys::HEAP_XMAX_KEYSHR_LOCK if is_lock_only => LockTupleMode::LockTupleKeyShare,
        pg_sys::HEAP_XMAX_SHR_LOCK if is_lock_only => LockTupleMode::LockTupleShare,
        _ if more_flags & pg_sys::HEAP_KEYS_UPDATED != 0 => LockTupleMode::LockTupleExclusive,
        _ => LockTupleMode::LockTupleNoKeyExclusive,
    };
    vec![Locker {
        xid: xmax,
        mode,
        replaces: !is_lock_only,
    }]
}

fn read_members(multixact: u32, is_lock_only: bool) -> Vec<Locker> {
    let locker = |it: &pg_sys::MultiXactMember| Locker {
        xid: it.xid.into(),
        mode: match it.status {
            MultiXactStatus::MultiXactStatusForKeyShare => LockTupleMode::LockTupleKeyShare,
            MultiXactStatus::MultiXactStatusForShare => LockTupleMode::LockTupleShare,
            MultiXactStatus::MultiXactStatusForNoKeyUpdate
            | MultiXactStatus::MultiXactStatusNoKeyUpdate => LockTupleMode::LockTupleNoKeyExclusive,
            _ => LockTupleMode::LockTupleExclusive,
        },
        replaces: it.status > MultiXactStatus::MultiXactStatusForUpdate,
    };
    let mut first = null_mut();
    // SAFETY: a positive result is the length of a new array.
    unsafe {
        let count @ 1.. =
            pg_sys::GetMultiXactIdMembers(multixact.into(), &mut first, false, is_lock_only)
        else {
            return Vec::new();
        };
        let lockers = std::slice::from_raw_parts(first, count as usize)
            .iter()
            .map(locker)
            .collect();
        pg_sys::pfree(first.cast());
        lockers
    }
}
