//! Sends a large transaction in parts while it runs: see `docs/design/spool.md`.
//!
//! pglogical's plug-in has no callbacks for that, but its ordinary ones work within a part.

use super::marks::STREAM;
use super::{emit_at, emit_message, sequences};
use crate::mesh::record::CommitRecord;
use crate::mesh::wire::{self, Running};
use crate::pg;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, ReorderBufferTXN, XLogRecPtr};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::offset_of;

thread_local! {
    /// The transactions of which the receiver has a part, each with the position of its first change there.
    static SENT: RefCell<BTreeMap<u32, Option<u64>>> = const { RefCell::new(BTreeMap::new()) };
    /// While a part is sent: the position of its first change.
    static PART: Cell<Option<Option<u64>>> = const { Cell::new(None) };
    /// Is the transaction that commits one that the subscriber must not get after all?
    static IS_UNWANTED: Cell<bool> = const { Cell::new(false) };
}

/// Call it once, after the other callbacks are installed. A worker without a receiver has nowhere to keep the parts.
pub fn install(context: &mut LogicalDecodingContext) {
    if pg::read_setting(c"pgaa.spool").is_empty() {
        return;
    }
    let callbacks = &mut context.callbacks;
    callbacks.stream_start_cb = Some(on_stream_start);
    callbacks.stream_stop_cb = Some(on_stream_stop);
    callbacks.stream_abort_cb = Some(on_stream_abort);
    callbacks.stream_commit_cb = Some(on_stream_commit);
    callbacks.stream_change_cb = callbacks.change_cb;
    callbacks.stream_message_cb = callbacks.message_cb;
    callbacks.stream_truncate_cb = callbacks.truncate_cb;
    context.streaming = true;
    // The size of a part. Other commits wait while one is sent.
    let (level, source) = (
        pg_sys::GucContext::PGC_SUSET,
        pg_sys::GucSource::PGC_S_OVERRIDE,
    );
    // SAFETY: PostgreSQL copies the strings.
    unsafe {
        pg_sys::SetConfigOption(
            c"logical_decoding_work_mem".as_ptr(),
            c"4MB".as_ptr(),
            level,
            source,
        )
    };
}

/// Within a part each change needs its position, by which a rollback takes it back.
pub fn is_in_part() -> bool {
    PART.get().is_some()
}

/// Call it with each message that is sent.
pub fn note_message(message: &[u8]) {
    if PART.get() == Some(None)
        && !wire::payload(message).is_empty()
        && !matches!(wire::Subject::of(message), wire::Subject::Description(_))
    {
        PART.set(Some(Some(wire::position_of(message))));
    }
}

fn has_travelled(xid: u32) -> bool {
    SENT.with_borrow(|sent| sent.contains_key(&xid))
}

/// Returns whether PostgreSQL may drop a commit that `is_unwanted`. It would not tell the receiver.
pub fn may_drop(xid: u32, is_unwanted: bool) -> bool {
    IS_UNWANTED.set(is_unwanted);
    is_unwanted && !has_travelled(xid)
}

/// Ensures that a last part follows, in which the positions of sequences can be looked up.
///
/// # Safety
///
/// The context must be about to decode this commit.
pub unsafe fn precede_commit(context: *mut LogicalDecodingContext, commit: &CommitRecord) {
    if has_travelled(commit.xid) {
        // SAFETY: the caller's promise. The first command ID changes no snapshot.
        unsafe {
            pg_sys::ReorderBufferAddNewCommandId(
                (*context).reorder,
                commit.xid.into(),
                commit.start,
                0,
            )
        };
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_stream_start(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
) {
    // SAFETY: this is a callback of the output plug-in. The transaction has so many invalidations, and a circular list of its
    // subtransactions.
    unsafe {
        // Other transactions may have filled the caches without this one's changes of the catalog.
        for index in 0..(*transaction).ninvalidations as usize {
            pg_sys::LocalExecuteInvalidationMessage((*transaction).invalidations.add(index));
        }
        // PostgreSQL reports only the rollbacks of those with this flag, and doesn't set it for one that it had spilled.
        let head = &raw mut (*transaction).subtxns.head;
        let mut link = (*head).next;
        while !link.is_null() && link != head {
            (*link
                .byte_sub(offset_of!(ReorderBufferTXN, node))
                .cast::<ReorderBufferTXN>())
            .txn_flags |= pg_sys::RBTXN_IS_STREAMED;
            link = (*link).next;
        }
        emit_message(
            context,
            &Running::Resume((*transaction).xid.into()).payload(),
        );
    }
    PART.set(Some(None));
}

/// Also runs outside of a transaction, if the part has turned out to be rolled back.
#[pg_guard]
unsafe extern "C-unwind" fn on_stream_stop(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
) {
    // SAFETY: this is a callback of the output plug-in.
    unsafe {
        let (xid, commit) = (
            (*transaction).xid.into(),
            STREAM.with_borrow(|stream| stream.commit),
        );
        if commit.is_some_and(|it| it.xid == xid && it.origin == 0) && pg_sys::IsTransactionState()
        {
            sequences::send_unsent(context);
        }
        let first_change = PART.take().flatten();
        SENT.with_borrow_mut(|sent| {
            sent.insert(xid, sent.get(&xid).copied().flatten().or(first_change))
        });
        emit_message(context, &Running::Pause.payload());
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_stream_abort(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    end: XLogRecPtr,
) {
    // SAFETY: a subtransaction's top-level transaction outlives it.
    let (aborted, top) = unsafe { (&*transaction, (*transaction).toptxn.as_ref()) };
    let xid = top.unwrap_or(aborted).xid.into();
    let step = SENT.with_borrow_mut(|sent| match top {
        None => sent.remove(&xid).map(|_| Running::Abort(xid)),
        Some(_) => {
            sent.get_mut(&xid)?
                .take_if(|first| *first >= aborted.first_lsn);
            Some(Running::Undo(xid, aborted.first_lsn..end))
        }
    });
    if let Some(step) = step {
        // SAFETY: this is a callback of the output plug-in.
        unsafe { emit_message(context, &step.payload()) }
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
        let sent = SENT.with_borrow_mut(|sent| sent.remove(&xid));
        let has_changes = sent.flatten().is_some() && !IS_UNWANTED.get();
        if sent.is_some() && !has_changes {
            emit_message(context, &Running::Abort(xid).payload());
        }
        if !IS_UNWANTED.get() {
            let [begin, commit] =
                wire::begin_and_commit(start..end, (*transaction).xact_time.commit_time, xid);
            emit_message(context, &begin);
            if has_changes {
                emit_message(context, &Running::Changes(xid).payload());
            }
            emit_at(context, &commit, true);
        }
    }
}
