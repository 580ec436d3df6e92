//! Reads the WAL records that the marks rest on, and lets the transactions of relayed authors pass pglogical's filter.

use super::marks::STREAM;
use super::{memory, messages, pace, running, sequences, streaming, truncate};
use crate::mesh::origins::Origin;
use crate::mesh::record::Record;
use crate::mesh::{heap, mark};
use crate::pg;
use crate::pg::reorder::ReorderBuffer;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, RmgrIds, XLogRecordBuffer};
use std::cell::{Cell, RefCell};

/// The resource managers whose decoding is wrapped.
const WRAPPED: [RmgrIds::Type; 7] = [
    RmgrIds::RM_HEAP_ID,
    RmgrIds::RM_HEAP2_ID,
    RmgrIds::RM_SEQ_ID,
    RmgrIds::RM_XLOG_ID,
    RmgrIds::RM_XACT_ID,
    RmgrIds::RM_LOGICALMSG_ID,
    RmgrIds::RM_STANDBY_ID,
];

/// `XLOG_RUNNING_XACTS`
const RUNNING_XACTS: u32 = 0x10;

/// `XLOG_CHECKPOINT_SHUTDOWN` and `XLOG_END_OF_RECOVERY`. One of them precedes the first write after each start of the server.
const RESTARTS: [u32; 2] = [0x00, 0x90];

/// IDs below this one are reserved.
const FIRST_NORMAL_XID: u32 = 3;

static mut NEXT: [Option<pg::Decode>; WRAPPED.len()] = [None; WRAPPED.len()];
static mut NEXT_FILTER: pg_sys::LogicalDecodeFilterByOriginCB = None;

thread_local! {
    /// The origins whose last commit before this sender's WAL is still to be looked up.
    static UNSEEDED: RefCell<Vec<Origin>> = const { RefCell::new(Vec::new()) };
    static IS_FILTERING: Cell<bool> = const { Cell::new(false) };
}

pub fn install(origins: Vec<Origin>) {
    UNSEEDED.set(origins);
    // SAFETY: these managers exist, and `decode` passes each record on. The variable is this process's.
    unsafe { NEXT = WRAPPED.map(|manager| pg::replace_decoder(manager, decode_hook)) };
}

unsafe extern "C-unwind" fn decode_hook(
    context: *mut LogicalDecodingContext,
    buffer: *mut XLogRecordBuffer,
) {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        let manager = Record::of(context).manager();
        let has_committed = before_decode(context);
        let index = WRAPPED.iter().position(|wrapped| *wrapped == manager);
        if let Some(next) = index.and_then(|index| NEXT[index]) {
            next(context, buffer);
        }
        if has_committed {
            after_commit();
        }
    }
}

/// Returns whether the record is a commit.
///
/// # Safety
///
/// The context must be the one that is decoding.
#[pg_guard]
unsafe extern "C-unwind" fn before_decode(context: *mut LogicalDecodingContext) -> bool {
    // A transaction that is sent begins after a record of running transactions, or after a shutdown.
    // SAFETY: the caller's promise.
    let (current, buffer) = unsafe {
        start_filtering(context);
        let (current, buffer) = (Record::of(context), ReorderBuffer::of(context));
        (*context).streaming = streaming::precede_record();
        if matches!(
            current.manager(),
            RmgrIds::RM_HEAP_ID | RmgrIds::RM_HEAP2_ID | RmgrIds::RM_LOGICALMSG_ID
        ) && crate::pg::reorder::is_confirmed()
        {
            memory::adjust_limit(buffer);
            (*context).streaming = streaming::precede_change(buffer, current);
        }
        (current, buffer)
    };
    if let Some(commit) = current.commit() {
        seed_last_commits(commit.xid, &[]);
        // SAFETY: the record isn't used any more.
        pace::note_commit(unsafe { &mut *(*context).reader });
        STREAM.with_borrow_mut(|stream| (stream.commit, stream.is_sent) = (Some(commit), false));
        running::precede_commit(buffer, &commit);
        return true;
    }
    let record = current.decoded();
    let kind = u32::from(record.header.xl_info) & !pg_sys::XLR_INFO_MASK;
    match current.manager() {
        RmgrIds::RM_XACT_ID if kind & pg_sys::XLOG_XACT_OPMASK == pg_sys::XLOG_XACT_ABORT => {
            STREAM.with_borrow_mut(|stream| stream.ledger.note_abort(current.xid()));
            // SAFETY: the caller's promise.
            unsafe { running::send_aborts(context, |xid| xid == current.xid()) };
        }
        RmgrIds::RM_XLOG_ID if RESTARTS.contains(&kind) => {
            STREAM.with_borrow_mut(|stream| stream.ledger.note_restart());
        }
        RmgrIds::RM_LOGICALMSG_ID => note_message(current),
        // SAFETY: the data has this length.
        RmgrIds::RM_SEQ_ID => unsafe {
            let (xid, length) = (record.header.xl_xid, record.main_data_len as usize);
            // As PostgreSQL does for a record that it doesn't decode.
            pg_sys::ReorderBufferProcessXid((*context).reorder, xid, record.lsn);
            let data = std::slice::from_raw_parts(record.main_data.cast(), length);
            sequences::note_record(data, xid.into());
        },
        // SAFETY: the data of such a record has this type.
        RmgrIds::RM_STANDBY_ID if kind == RUNNING_XACTS => unsafe {
            let running = &*record.main_data.cast::<pg_sys::xl_running_xacts>();
            let count = (running.xcnt + running.subxcnt) as usize;
            seed_last_commits(running.nextXid.into(), running.xids.as_slice(count));
            // A crash leaves no record of its rollbacks.
            let oldest = running.oldestRunningXid.into();
            running::send_aborts(context, |xid| xid.wrapping_sub(oldest).cast_signed() < 0);
        },
        _ => {}
    }
    false
}

#[pg_guard]
extern "C-unwind" fn after_commit() {
    if let Some(commit) = STREAM.with_borrow_mut(|stream| stream.commit.take()) {
        running::follow_commit(&commit);
        STREAM.with_borrow_mut(|stream| stream.ledger.note_commit(&commit, stream.is_sent));
        heap::trim_if_due();
    }
}

fn note_message(record: Record) {
    let Some((prefix, content)) = record.message() else {
        return;
    };
    let (origin, xid) = (record.decoded().record_origin, record.xid());
    STREAM.with_borrow_mut(|stream| {
        let ledger = &mut stream.ledger;
        if prefix == mark::ADMISSION {
            ledger.note_admission(xid, str::from_utf8(content).unwrap_or_default());
        } else if origin == 0 {
            // Only an apply worker writes the other kinds of messages, so they are ignored without an origin.
        } else if prefix == mark::TRIGGER_END {
            ledger.leave_trigger(origin);
        } else if prefix == mark::RECEIPT {
            ledger.note_receipt(origin, xid, str::from_utf8(content).unwrap_or_default());
        } else if prefix == mark::SKIPPED {
            ledger.note_skipped(origin, xid, content);
        } else if prefix == mark::TRIGGER_BEGIN {
            ledger.enter_trigger(origin, xid);
        }
    });
}

/// Finds the last commit of each origin among the transactions that had ended where this sender's WAL begins. Heartbeats
/// keep that search short, unless a node has been silent.
fn seed_last_commits(next_xid: u32, running: &[pg_sys::TransactionId]) {
    let (mut open, mut xid) = (UNSEEDED.take(), next_xid);
    while !open.is_empty() {
        xid = xid.wrapping_sub(1);
        open.retain(|origin| xid.wrapping_sub(origin.created_xid).cast_signed() > 0);
        let (mut at, mut number) = (0, 0);
        // SAFETY: the function checks that the ID is within the range that it keeps.
        let is_committed = xid >= FIRST_NORMAL_XID
            && unsafe {
                pg_sys::track_commit_timestamp
                    && pg_sys::TransactionIdGetCommitTsData(xid.into(), &mut at, &mut number)
            };
        if is_committed
            && open.iter().any(|origin| origin.number == number)
            && !running.contains(&xid.into())
        {
            open.retain(|origin| origin.number != number);
            STREAM.with_borrow_mut(|stream| stream.ledger.note_seen(number, at));
        }
        pgrx::check_for_interrupts();
    }
}

/// # Safety
///
/// The context must be the one that is decoding.
unsafe fn start_filtering(context: *mut LogicalDecodingContext) {
    if IS_FILTERING.replace(true) {
        return;
    }
    // SAFETY: the caller's promise. pglogical's filter only compares the origin with 0 and with its options.
    let forwards_all = unsafe {
        messages::install(&mut (*context).callbacks);
        truncate::install(&mut (*context).callbacks);
        sequences::install(&mut (*context).callbacks);
        crate::pg::layout::confirm(context);
        streaming::install(&mut *context);
        NEXT_FILTER = (*context)
            .callbacks
            .filter_by_origin_cb
            .replace(origin_filter_hook);
        NEXT_FILTER.is_none_or(|next| !next(context, 1))
    };
    STREAM.with_borrow_mut(|stream| stream.ledger.forwards_all = forwards_all);
}

/// Returns whether the current record is left out.
unsafe extern "C-unwind" fn origin_filter_hook(
    context: *mut LogicalDecodingContext,
    origin: pg_sys::RepOriginId,
) -> bool {
    let passes = STREAM.with_borrow_mut(|stream| match stream.commit {
        Some(commit) => stream.ledger.relays(&commit),
        None => stream.ledger.decodes(origin),
    });
    // SAFETY: passes the call on. This frame owns nothing, and nothing in it panics.
    let next = || unsafe { NEXT_FILTER.is_some_and(|next| next(context, origin)) };
    streaming::is_received() || passes.map_or_else(next, |passes| !passes)
}
