//! Treats a transaction under a replication origin that is not the mesh's as one of this node: see `docs/design/causal-order.md`.
//!
//! Subscriptions and tools such as pgcopydb need their origin in the commit record, to resume after a crash. So the mesh's readers of
//! the WAL remove it from their copies of the records.

use crate::sender::records::{commit_record, is_commit, message};
use crate::{home, order, unreadable, worker};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, RmgrIds, XLogRecordBuffer, XactEvent};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, c_void};
use std::ptr::null_mut;

/// The prefix of the logical message that precedes such a commit. Its origin may be dropped before it is read.
const IS_FOREIGN: &CStr = c"pgaa.foreign_origin";

/// pglogical's names, and the agent's.
const OWN_PREFIXES: [&[u8]; 2] = [b"pgl_", b"pgaa_"];

/// `DoNotReplicateId`
const NOT_REPLICATED: u16 = u16::MAX;

/// For how long an origin counts as foreign before it is looked up again, microseconds. The mesh never frees one of its own.
const FOREIGN_FOR_US: u64 = 1_000_000;

const WRAPPED: [RmgrIds::Type; 4] = [
    RmgrIds::RM_HEAP_ID,
    RmgrIds::RM_HEAP2_ID,
    RmgrIds::RM_XACT_ID,
    RmgrIds::RM_LOGICALMSG_ID,
];

type Decode = unsafe extern "C-unwind" fn(*mut LogicalDecodingContext, *mut XLogRecordBuffer);

static mut NEXT: [Option<Decode>; WRAPPED.len()] = [None; WRAPPED.len()];

#[derive(Clone, Copy)]
enum Owner {
    /// Since this transaction; `None` if that is long ago. The number may have been a foreign origin's before.
    Mesh(Option<u32>),
    Other {
        read_at: pg_sys::TimestampTz,
    },
}

thread_local! {
    static OWNERS: RefCell<BTreeMap<u16, Owner>> = const { RefCell::new(BTreeMap::new()) };
    /// The transactions whose message was read, until their commit is.
    static ANNOUNCED: RefCell<BTreeSet<u32>> = const { RefCell::new(BTreeSet::new()) };
}

pub fn install() {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::RegisterXactCallback(Some(on_transaction), null_mut()) }
}

#[pg_guard]
extern "C-unwind" fn on_transaction(event: XactEvent::Type, _argument: *mut c_void) {
    let origin = worker::remote_commit().origin;
    let ends = [
        XactEvent::XACT_EVENT_PRE_COMMIT,
        XactEvent::XACT_EVENT_PRE_PREPARE,
    ];
    if [0, NOT_REPLICATED].contains(&origin) || worker::applies_for_mesh() || !ends.contains(&event)
    {
        return;
    }
    // SAFETY: variables of this process.
    unsafe {
        if pg_sys::GetTopTransactionIdIfAny() == pg_sys::InvalidTransactionId
            || worker::own_schema() == pg_sys::InvalidOid
            || matches!(look_up(origin), Owner::Mesh(_))
        {
            return;
        }
        home::require_home("commit under a replication origin");
        // Conflicts are decided by when this node has written a row, not by when its source has.
        pg_sys::replorigin_session_origin_timestamp = pg_sys::GetCurrentTimestamp();
    }
    order::log(IS_FOREIGN, "");
}

/// Needs a transaction.
fn look_up(origin: u16) -> Owner {
    let cache = pg_sys::SysCacheIdentifier::REPLORIGIDENT as i32;
    // SAFETY: the second column is the name. The entry is read before it is released.
    unsafe {
        let other = Owner::Other {
            read_at: pg_sys::GetCurrentTimestamp(),
        };
        let entry = pg_sys::SearchSysCache1(cache, u32::from(origin).into());
        if entry.is_null() {
            return other;
        }
        let name = pg_sys::SysCacheGetAttr(cache, entry, 2, &mut false);
        let name = crate::row::bytes(pg_sys::text_to_cstring(name.cast_mut_ptr()));
        let row = crate::row::Row::new(null_mut(), entry);
        let since = (!row.is_frozen()).then(|| row.raw_xmin());
        pg_sys::ReleaseSysCache(entry);
        match OWN_PREFIXES.iter().any(|own| name.starts_with(own)) {
            true => Owner::Mesh(since),
            false => other,
        }
    }
}

/// Call it once in a process that decodes for the mesh, after all others that wrap the decoding.
pub fn adopt_transactions() {
    for (place, manager) in WRAPPED.into_iter().enumerate() {
        // SAFETY: this process has its own copy of the table, with an entry for each resource manager.
        unsafe {
            let entry = (&raw mut pg_sys::RmgrTable).cast::<pg_sys::RmgrData>();
            NEXT[place] = (*entry.add(manager as usize)).rm_decode.replace(decode);
        }
    }
}

unsafe extern "C-unwind" fn decode(
    context: *mut LogicalDecodingContext,
    buffer: *mut XLogRecordBuffer,
) {
    // SAFETY: the reader has decoded a record. This frame owns nothing, so an error may jump over it.
    unsafe {
        let record = (*(*context).reader).record;
        if (*record).record_origin != 0 && is_adopted((*context).reader) {
            (*record).record_origin = 0;
        }
        if !pg_sys::am_walsender {
            unreadable::guard(&mut (*context).callbacks);
        }
        let manager: RmgrIds::Type = (*record).header.xl_rmid.into();
        let place = WRAPPED.iter().position(|wrapped| *wrapped == manager);
        if let Some(next) = place.and_then(|place| NEXT[place]) {
            next(context, buffer);
        }
    }
}

/// The commit decides. A change that is decoded in vain only costs time.
#[pg_guard]
unsafe extern "C-unwind" fn is_adopted(reader: *const pg_sys::XLogReaderState) -> bool {
    // SAFETY: the reader has decoded a record, of the kind that is checked.
    unsafe {
        let record = &*(*reader).record;
        let xid = record.header.xl_xid.into();
        match record.header.xl_rmid.into() {
            RmgrIds::RM_XACT_ID if is_commit(record) => {
                let xid = commit_record(&*reader, record).xid;
                ANNOUNCED.with_borrow_mut(|announced| announced.remove(&xid))
            }
            RmgrIds::RM_XACT_ID => false,
            RmgrIds::RM_LOGICALMSG_ID => {
                if message(record).is_some_and(|(prefix, _)| prefix == IS_FOREIGN) {
                    ANNOUNCED.with_borrow_mut(|announced| announced.insert(xid));
                }
                false
            }
            _ => {
                record.record_origin != NOT_REPLICATED && may_be_foreign(record.record_origin, xid)
            }
        }
    }
}

fn may_be_foreign(origin: u16, xid: u32) -> bool {
    let is_current = |owner: &Owner| match owner {
        Owner::Mesh(_) => true,
        Owner::Other { read_at } => {
            // SAFETY: only reads the clock.
            unsafe { pg_sys::GetCurrentTimestamp() }.abs_diff(*read_at) < FOREIGN_FOR_US
        }
    };
    let known = OWNERS.with_borrow(|owners| owners.get(&origin).copied());
    let owner = known.filter(is_current).unwrap_or_else(|| {
        let owner = in_transaction(|| look_up(origin));
        OWNERS.with_borrow_mut(|owners| owners.insert(origin, owner));
        owner
    });
    match owner {
        Owner::Mesh(since) => since.is_some_and(|since| xid.wrapping_sub(since).cast_signed() < 0),
        Owner::Other { .. } => true,
    }
}

/// A WAL sender has none between the transactions that it sends.
fn in_transaction<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: restores what the end of a transaction resets. An error ends a sender.
    unsafe {
        if pg_sys::IsTransactionOrTransactionBlock() {
            pg_sys::AcceptInvalidationMessages();
            return work();
        }
        let (memory, resources) = (pg_sys::CurrentMemoryContext, pg_sys::CurrentResourceOwner);
        pg_sys::StartTransactionCommand();
        let result = work();
        pg_sys::AbortCurrentTransaction();
        (pg_sys::CurrentMemoryContext, pg_sys::CurrentResourceOwner) = (memory, resources);
        result
    }
}
