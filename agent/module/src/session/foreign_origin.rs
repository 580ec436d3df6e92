//! Treats a transaction under a replication origin that is not the mesh's as one of this node: see `docs/design/causal-order.md`.
//!
//! Subscriptions and tools such as pgcopydb need their origin in the commit record, to resume after a crash. So the mesh's readers of
//! the WAL remove it from their copies of the records.

use super::home;
use crate::mesh::record::Record;
use crate::mesh::wal_message;
use crate::mesh::{unreadable, worker};
use crate::pg::{self, CacheEntry};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, RmgrIds, XLogRecordBuffer, XactEvent};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;

/// The prefix of the logical message that precedes such a commit. Its origin may be dropped before it is read.
const IS_FOREIGN: &CStr = c"pgaa.foreign_origin";

/// `DoNotReplicateId`
const NOT_REPLICATED: u16 = u16::MAX;

/// The time for which an origin counts as foreign before it is looked up again, microseconds. The mesh never frees one
/// of its own.
const FOREIGN_FOR_US: u64 = 1_000_000;

const WRAPPED: [RmgrIds::Type; 4] = [
    RmgrIds::RM_HEAP_ID,
    RmgrIds::RM_HEAP2_ID,
    RmgrIds::RM_XACT_ID,
    RmgrIds::RM_LOGICALMSG_ID,
];

static mut NEXT: [Option<pg::Decode>; WRAPPED.len()] = [None; WRAPPED.len()];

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
    pg::on_transaction(on_transaction);
}

fn on_transaction(event: XactEvent::Type) {
    let origin = worker::remote_commit().origin;
    let ends = [
        XactEvent::XACT_EVENT_PRE_COMMIT,
        XactEvent::XACT_EVENT_PRE_PREPARE,
    ];
    if [0, NOT_REPLICATED].contains(&origin) || worker::applies_for_mesh() || !ends.contains(&event)
    {
        return;
    }
    if !pg::has_written()
        || worker::own_schema() == pg_sys::InvalidOid
        || matches!(look_up(origin), Owner::Mesh(_))
    {
        return;
    }
    home::require_home("commit under a replication origin");
    // Conflicts are decided by when this node has written a row, not by when its source has.
    // SAFETY: a variable of this process.
    unsafe { pg_sys::replorigin_session_origin_timestamp = pg::now() };
    wal_message::log_transactional(IS_FOREIGN, "");
}

/// pglogical names an origin after its provider, which may be a server outside the mesh. The agent's own have a prefix.
fn is_of_mesh(name: &str) -> bool {
    name.starts_with("pgaa_") || name.starts_with("pgl_") && name.contains("_pgaa_")
}

/// Needs a transaction.
fn look_up(origin: u16) -> Owner {
    let cache = pg_sys::SysCacheIdentifier::REPLORIGIDENT;
    let other = Owner::Other { read_at: pg::now() };
    // SAFETY: the key of this cache is an OID.
    let Some(entry) = (unsafe { CacheEntry::find(cache, u32::from(origin).into()) }) else {
        return other;
    };
    // SAFETY: the second column is the name, a text.
    let name = unsafe { entry.datum(2).map(|name| pg::c_string(name)) }.unwrap_or_default();
    if is_of_mesh(&name.to_string_lossy()) {
        Owner::Mesh(entry.xmin())
    } else {
        other
    }
}

/// Call it once in a process that decodes for the mesh, after all others that wrap the decoding.
pub fn adopt_transactions() {
    // SAFETY: these managers exist, and `decode` passes each record on. The variable is this process's.
    unsafe { NEXT = WRAPPED.map(|manager| pg::replace_decoder(manager, decode_hook)) };
}

unsafe extern "C-unwind" fn decode_hook(
    context: *mut LogicalDecodingContext,
    buffer: *mut XLogRecordBuffer,
) {
    // SAFETY: the reader has decoded a record. This frame owns nothing, so an error may jump over it.
    unsafe {
        let record = (*(*context).reader).record;
        if (*record).record_origin != 0 && is_adopted(Record::of(context)) {
            (*record).record_origin = 0;
        }
        if !pg_sys::am_walsender {
            unreadable::guard_callbacks(&mut (*context).callbacks);
        }
        let manager: RmgrIds::Type = (*record).header.xl_rmid.into();
        let index = WRAPPED.iter().position(|wrapped| *wrapped == manager);
        if let Some(next) = index.and_then(|index| NEXT[index]) {
            next(context, buffer);
        }
    }
}

/// The commit decides. A change that is decoded in vain only costs time.
#[pg_guard]
extern "C-unwind" fn is_adopted(record: Record) -> bool {
    let (origin, xid) = (record.decoded().record_origin, record.xid());
    match record.manager() {
        RmgrIds::RM_XACT_ID => record.commit().is_some_and(|commit| {
            ANNOUNCED.with_borrow_mut(|announced| announced.remove(&commit.xid))
        }),
        RmgrIds::RM_LOGICALMSG_ID
            if record
                .message()
                .is_none_or(|(prefix, _)| wal_message::is_own(prefix)) =>
        {
            if matches!(record.message(), Some((prefix, _)) if prefix == IS_FOREIGN) {
                ANNOUNCED.with_borrow_mut(|announced| announced.insert(xid));
            }
            false
        }
        _ => origin != NOT_REPLICATED && may_be_foreign(origin, xid),
    }
}

pub fn may_be_foreign(origin: u16, xid: u32) -> bool {
    let is_current = |owner: &Owner| match owner {
        Owner::Mesh(_) => true,
        Owner::Other { read_at } => pg::now().abs_diff(*read_at) < FOREIGN_FOR_US,
    };
    let known = OWNERS.with_borrow(|owners| owners.get(&origin).copied());
    let owner = known.filter(is_current).unwrap_or_else(|| {
        let owner = pg::in_transaction(|| look_up(origin));
        OWNERS.with_borrow_mut(|owners| owners.insert(origin, owner));
        owner
    });
    match owner {
        Owner::Mesh(since) => since.is_some_and(|since| xid.wrapping_sub(since).cast_signed() < 0),
        Owner::Other { .. } => true,
    }
}
