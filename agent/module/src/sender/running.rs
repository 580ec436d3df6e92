//! Sends the parts of running transactions, and their ends: see `docs/design/spool.md`.
//!
//! pglogical's plug-in has no callbacks for that, but its ordinary ones work within a part. Any error is safe here, because the
//! receiver then discards the parts.

use super::marks::STREAM;
use super::{emit_at, emit_message, sequences};
use crate::mesh::record::CommitRecord;
use crate::mesh::wire::{self, KeptParts, Running};
use crate::pg;
use crate::pg::reorder::{Buffered, ReorderBuffer};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, ReorderBufferTXN, XLogRecPtr};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A transaction of which the receiver has parts.
#[derive(Default)]
struct Sent {
    first_change: Option<u64>,
    /// An earlier sender has sent the records before this position.
    resumed_at: u64,
}

/// The part that is being sent.
#[derive(Clone, Copy, Default)]
struct Part {
    first_change: Option<u64>,
    last_snapshot: u64,
}

static mut NEXT_BEGIN: pg_sys::LogicalDecodeBeginCB = None;

thread_local! {
    static SENT: RefCell<BTreeMap<u32, Sent>> = const { RefCell::new(BTreeMap::new()) };
    static PART: Cell<Option<Part>> = const { Cell::new(None) };
    /// The record before which the current part ends. 0 if it may end within one, which can have many rows.
    static BOUNDARY: Cell<u64> = const { Cell::new(0) };
}

pub fn install(callbacks: &mut pg_sys::OutputPluginCallbacks, kept: &[KeptParts]) {
    callbacks.stream_start_cb = Some(on_stream_start);
    callbacks.stream_stop_cb = Some(on_stream_stop);
    callbacks.stream_abort_cb = Some(on_stream_abort);
    callbacks.stream_commit_cb = Some(on_stream_commit);
    callbacks.stream_change_cb = callbacks.change_cb;
    callbacks.stream_message_cb = callbacks.message_cb;
    callbacks.stream_truncate_cb = callbacks.truncate_cb;
    // SAFETY: a variable of this process.
    unsafe { NEXT_BEGIN = callbacks.begin_cb.replace(on_begin) };
    let sent = |it: &KeptParts| Sent {
        first_change: Some(it.positions.start),
        resumed_at: it.positions.end,
    };
    SENT.set(kept.iter().map(|it| (it.xid, sent(it))).collect());
}

/// Within a part each change needs its position, by which a rollback takes it back.
pub fn is_in_part() -> bool {
    PART.get().is_some()
}

/// The position before which the receiver has a transaction's changes from an earlier sender, or 0.
pub fn resumed_at(xid: u32) -> u64 {
    SENT.with_borrow(|sent| sent.get(&xid).map_or(0, |it| it.resumed_at))
}

/// The next sender can resume at `position` after a part that is sent in here.
pub fn between_records(position: u64, send: impl FnOnce()) {
    BOUNDARY.set(position);
    send();
    BOUNDARY.set(0);
}

/// Call it with each message that is sent.
pub fn note_message(message: &[u8]) {
    if let Some(part) = PART.get().filter(|it| it.first_change.is_none()) {
        PART.set(Some(Part {
            first_change: wire::change_position(message),
            ..part
        }));
    }
}

fn has_travelled(xid: u32) -> bool {
    SENT.with_borrow(|sent| sent.contains_key(&xid))
}

fn fall_back(xid: u32, reason: &str) {
    pgrx::error!(
        "transaction {xid} can't be sent in parts, because {reason}; it is sent again as a whole"
    );
}

/// Ensures that a last part follows, in which the positions of sequences can be looked up.
pub fn precede_commit(buffer: ReorderBuffer, commit: &CommitRecord) {
    if has_travelled(commit.xid) {
        if commit.origin != 0 {
            fall_back(commit.xid, "it has got a replication origin");
        }
        buffer.queue_nothing(commit.xid, commit.start);
    }
}

pub fn follow_commit(commit: &CommitRecord) {
    if has_travelled(commit.xid) {
        fall_back(commit.xid, "PostgreSQL has skipped its commit");
    }
}

/// Reports rollbacks. PostgreSQL would report only those of transactions that this process has streamed.
///
/// # Safety
///
/// The context must be the one that is decoding.
pub unsafe fn send_aborts(context: *mut LogicalDecodingContext, is_aborted: impl Fn(u32) -> bool) {
    let aborted: Vec<_> =
        SENT.with_borrow_mut(|sent| sent.extract_if(.., |xid, _| is_aborted(*xid)).collect());
    for (xid, _) in aborted {
        // SAFETY: the caller's promise. Each callback's wrapper sets the field anew.
        unsafe {
            (*context).accept_writes = true;
            emit_message(context, &Running::Abort(xid).payload());
        }
    }
}

/// Tells the receiver what to do with the parts of a transaction whose `BEGIN` is sent by `begin`.
///
/// # Safety
///
/// Call it from a callback of the output plug-in.
unsafe fn commit_parts(context: *mut LogicalDecodingContext, xid: u32, begin: impl FnOnce()) {
    let has_changes = SENT
        .with_borrow_mut(|sent| sent.remove(&xid))
        .map(|it| it.first_change.is_some());
    // SAFETY: the caller's promise.
    let emit = |step: Running| unsafe { emit_message(context, &step.payload()) };
    if has_changes == Some(false) {
        emit(Running::Abort(xid));
    }
    begin();
    if has_changes == Some(true) {
        emit(Running::Changes(xid));
    }
}

/// A resumed transaction commits in the ordinary way if it has had no further part.
#[pg_guard]
unsafe extern "C-unwind" fn on_begin(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
) {
    // SAFETY: this is a callback of the output plug-in, which passes the call on.
    unsafe {
        commit_parts(context, (*transaction).xid.into(), || {
            if let Some(next) = NEXT_BEGIN {
                pg_sys::ffi::pg_guard_ffi_boundary(|| next(context, transaction));
            }
        });
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_stream_start(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
) {
    // SAFETY: this is a callback of the output plug-in.
    let transaction = unsafe {
        emit_message(
            context,
            &Running::Resume((*transaction).xid.into()).payload(),
        );
        Buffered::new(transaction)
    };
    // Other transactions may have filled the caches without this one's changes of the catalog.
    transaction.invalidate_caches();
    // PostgreSQL forgets those that it had spilled.
    transaction
        .subtransactions()
        .for_each(Buffered::report_rollback);
    // The transaction itself may hold the lock, for example on a composite type that it has altered.
    pg::set_parameter(
        c"lock_timeout",
        c"500ms",
        pg_sys::GucAction::GUC_ACTION_LOCAL,
    );
    PART.set(Some(Part {
        first_change: None,
        last_snapshot: transaction.last_snapshot_position(),
    }));
}

/// Runs outside of a transaction if a change has turned out to be rolled back. PostgreSQL has then discarded the rest of the part.
#[pg_guard]
unsafe extern "C-unwind" fn on_stream_stop(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
) {
    // SAFETY: this is a callback of the output plug-in.
    unsafe {
        let transaction = Buffered::new(transaction);
        let xid = transaction.xid();
        if !pg_sys::IsTransactionState() {
            if PART
                .get()
                .is_some_and(|it| it.last_snapshot >= (*context).write_location)
                && !transaction.is_rolled_back()
            {
                fall_back(
                    xid,
                    "its rollback to a savepoint has discarded a catalog snapshot",
                );
            }
            // pglogical may have been filling an entry of its own cache.
            pg_sys::InvalidateSystemCaches();
        } else if STREAM
            .with_borrow(|stream| stream.commit)
            .is_some_and(|it| it.xid == xid)
        {
            sequences::send_unsent(context);
        }
        let part = PART.take().unwrap_or_default();
        SENT.with_borrow_mut(|sent| {
            let sent = sent.entry(xid).or_default();
            sent.first_change = sent.first_change.or(part.first_change);
        });
        emit_message(context, &Running::Pause(BOUNDARY.get()).payload());
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_stream_abort(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    end: XLogRecPtr,
) {
    // SAFETY: this is a callback of the output plug-in.
    unsafe {
        let aborted = Buffered::new(transaction);
        let xid = aborted.top_level().xid();
        if aborted.xid() == xid {
            return send_aborts(context, |it| it == xid);
        }
        let undo = SENT.with_borrow_mut(|sent| {
            let sent = sent.get_mut(&xid).filter(|it| end > it.resumed_at)?;
            sent.first_change.take_if(|first| *first >= aborted.start());
            Some(Running::Undo(xid, aborted.start()))
        });
        if let Some(undo) = undo {
            emit_message(context, &undo.payload());
        }
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_stream_commit(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    start: XLogRecPtr,
) {
    // SAFETY: this is a callback of the output plug-in, for a transaction that has committed.
    unsafe {
        let (xid, end) = ((*transaction).xid.into(), (*transaction).end_lsn);
        let [begin, commit] =
            wire::begin_and_commit(start..end, (*transaction).xact_time.commit_time, xid);
        commit_parts(context, xid, || emit_message(context, &begin));
        emit_at(context, &commit, true);
    }
}
