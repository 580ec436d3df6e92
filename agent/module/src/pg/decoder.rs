//! Drives the logical decoding of a WAL sender, and stands between it and its output plug-in.
//!
//! The plug-in sees positions with the feed's term added, and doesn't see transactions that have no change for it.

use super::{OpenRelation, Relation, Row};
use pgrx::pg_sys::ReorderBufferChangeType::{
    REORDER_BUFFER_CHANGE_DELETE, REORDER_BUFFER_CHANGE_INSERT, REORDER_BUFFER_CHANGE_UPDATE,
};
use pgrx::pg_sys::ffi::pg_guard_ffi_boundary;
use pgrx::pg_sys::{
    LogicalDecodingContext, OutputPluginCallbacks, ReorderBufferChange, ReorderBufferTXN,
};
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int};
use std::ptr::null_mut;

/// The offset of `start_decoding_at` in the private structure `SnapBuild`.
const START_OFFSET: usize = 24;

/// The context that is decoding a record.
#[derive(Clone, Copy)]
pub struct Decoder(*mut LogicalDecodingContext);

/// What [`Decoder::run`] calls.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// Waits until the WAL is flushed up to a position. Returns false to end the run.
    pub await_wal: fn(u64) -> bool,
    /// Takes the end of each decoded record. Returns false to end the run.
    pub after_record: fn(u64) -> bool,
    /// Takes an `XLogData` message, and the end of the record that has caused it.
    pub send: fn(&mut [u8], u64),
    /// Called while the plug-in is busy with changes that it doesn't send.
    pub on_progress: fn(),
    /// Are the current transaction's changes of this table left out?
    pub hides_table: fn(&Relation) -> bool,
    /// The deletes that precede the next change of this table.
    pub deletes_before: fn(&Relation) -> Vec<InjectedChanges>,
    /// Takes an insert or an update: the old row if the WAL has it, the new one, and whether it is an insert.
    pub treatment: fn(Option<Row>, Row, bool) -> Treatment,
    /// Takes a logical message. Returns the changes that replace it.
    pub replace_message: fn(&CStr, &[u8]) -> Option<Vec<InjectedChanges>>,
}

/// What the plug-in gets of a row's change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    Send,
    /// A delete of the new key precedes the change.
    DeleteFirst,
    /// Only deletes are sent.
    Withhold,
}

/// Changes of one row that the module adds to the stream. No heap record in the WAL has them.
pub struct InjectedChanges {
    pub table: pg_sys::Oid,
    pub kinds: &'static [ChangeKind],
    /// From [`Row::flatten`], for the table's definition in the current transaction.
    pub tuple: Vec<u8>,
}

impl InjectedChanges {
    /// Works on the row. `None` if its table is gone.
    pub fn with_row<T>(&self, work: impl FnOnce(Row) -> T) -> Option<T> {
        let table = OpenRelation::cached(self.table)?;
        // SAFETY: the tuple is one of this table.
        Some(unsafe { Row::with_flat(&table, &self.tuple, work) })
    }
}

#[derive(Clone, Copy)]
#[repr(u32)]
pub enum ChangeKind {
    Insert = REORDER_BUFFER_CHANGE_INSERT,
    Update = REORDER_BUFFER_CHANGE_UPDATE,
    Delete = REORDER_BUFFER_CHANGE_DELETE,
}

struct Run {
    hooks: Hooks,
    plugin: OutputPluginCallbacks,
    shift: u64,
    has_begun: Cell<bool>,
    skips: Cell<bool>,
}

thread_local! {
    static RUN: Cell<Option<&'static Run>> = const { Cell::new(None) };
}

fn current() -> &'static Run {
    RUN.get()
        .unwrap_or_else(|| pgrx::error!("no stream is being decoded"))
}

impl Decoder {
    /// # Safety
    ///
    /// The context must be decoding a record, and outlive the result.
    pub unsafe fn new(context: *mut LogicalDecodingContext) -> Decoder {
        Decoder(context)
    }

    /// The text of one of the plug-in's options.
    pub fn option(&self, name: &[u8]) -> Option<&CStr> {
        // SAFETY: the options are a list of DefElem.
        let options = unsafe { super::tree::Tree::new((*self.0).output_plugin_options) };
        let (_, option) = options.options().find(|(found, _)| *found == name)?;
        option.arg().string()
    }

    /// Does it start after this position?
    pub fn starts_after(self, position: u64) -> bool {
        // SAFETY: the function compares the position with the start.
        unsafe { pg_sys::SnapBuildXactNeedsSkip((*self.0).snapshot_builder, position) }
    }

    /// Skips the transactions that commit before this position. Call it at the first record.
    pub fn start_at(self, position: u64) {
        // SAFETY: the field is written only after the server's own function has confirmed its place.
        unsafe {
            let start = (*self.0)
                .snapshot_builder
                .byte_add(START_OFFSET)
                .cast::<u64>();
            if self.starts_after(*start) || !self.starts_after((*start).wrapping_sub(1)) {
                pgrx::error!(
                    "pgaa's server module doesn't know this PostgreSQL's snapshot builder"
                );
            }
            *start = position;
        }
    }

    /// If the current record is a commit, sets whether its transaction is hidden from the plug-in.
    pub fn set_skipped(self, skips: bool) {
        current().skips.set(skips);
    }

    /// Clears the current record's replication origin, so that it looks like a local write.
    pub fn hide_origin(self) {
        // SAFETY: the reader has decoded a record.
        unsafe { (*(*(*self.0).reader).record).record_origin = 0 };
    }

    /// Decodes the current record and all later ones, until a hook ends the run. Each transaction is sent at its commit.
    pub fn run(self, hooks: Hooks, shift: u64) {
        // SAFETY: the callbacks have the signatures of their fields. The reader's messages are null or terminated.
        unsafe {
            let (context, reader) = (&mut *self.0, (*self.0).reader);
            RUN.set(Some(Box::leak(Box::new(Run {
                hooks,
                plugin: context.callbacks,
                shift,
                has_begun: Cell::new(false),
                skips: Cell::new(false),
            }))));
            (context.streaming, context.twophase) = (false, false);
            context.write = Some(write);
            context.update_progress = Some(update_progress);
            context.callbacks = OutputPluginCallbacks {
                begin_cb: Some(on_begin),
                change_cb: Some(on_change),
                truncate_cb: context.callbacks.truncate_cb.and(Some(on_truncate)),
                message_cb: Some(on_message),
                commit_cb: Some(on_commit),
                filter_by_origin_cb: Some(is_filtered),
                ..context.callbacks
            };
            (*reader).routine.page_read = Some(read_page);
            let mut problem = null_mut();
            loop {
                pg_sys::LogicalDecodingProcessRecord(self.0, reader);
                if !(hooks.after_record)((*reader).EndRecPtr)
                    || pg_sys::XLogReadRecord(reader, &mut problem).is_null()
                {
                    break;
                }
            }
            if let Some(problem) = super::optional_str(problem) {
                pgrx::error!("could not read the WAL: {}", problem.to_string_lossy());
            }
        }
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn read_page(
    reader: *mut pg_sys::XLogReaderState,
    page: u64,
    length: c_int,
    record: u64,
    buffer: *mut c_char,
) -> c_int {
    if !(current().hooks.await_wal)(page + length as u64) {
        return -1;
    }
    // SAFETY: passes the call on.
    unsafe { pg_sys::read_local_xlog_page(reader, page, length, record, buffer) }
}

#[pg_guard]
unsafe extern "C-unwind" fn write(
    context: *mut LogicalDecodingContext,
    _position: u64,
    _xid: pg_sys::TransactionId,
    _is_last: bool,
) {
    // SAFETY: the buffer has so many bytes.
    let (message, end) = unsafe {
        let out = &*(*context).out;
        let message = std::slice::from_raw_parts_mut(out.data.cast(), out.len as usize);
        (message, (*(*context).reader).EndRecPtr)
    };
    (current().hooks.send)(message, end);
}

#[pg_guard]
extern "C-unwind" fn update_progress(
    _context: *mut LogicalDecodingContext,
    _position: u64,
    _xid: pg_sys::TransactionId,
    _was_skipped: bool,
) {
    (current().hooks.on_progress)();
}

unsafe extern "C-unwind" fn is_filtered(context: *mut LogicalDecodingContext, origin: u16) -> bool {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    let by_plugin = |run: &Run| unsafe {
        let filter = run.plugin.filter_by_origin_cb;
        filter.is_some_and(|filter| filter(context, origin))
    };
    RUN.get()
        .is_some_and(|run| run.skips.get() || by_plugin(run))
}

/// Calls the plug-in, after its `begin` callback if this is the transaction's first call. The transaction's three
/// positions are shifted only during the call, because the reorder buffer needs the real ones. An error leaves all
/// three shifted alike, which the buffer's clean-up tolerates.
///
/// # Safety
///
/// The context must be sending this transaction, and `call` must own nothing.
unsafe fn call_plugin(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    call: impl FnOnce(&Run),
) {
    let run = current();
    // SAFETY: the caller's promise. These fields have the same place in all minor versions.
    unsafe {
        let shift_by = |amount: u64| {
            let it = &mut *transaction;
            for position in [&mut it.first_lsn, &mut it.final_lsn, &mut it.end_lsn] {
                *position = position.wrapping_add(amount);
            }
        };
        shift_by(run.shift);
        pg_guard_ffi_boundary(|| {
            if let Some(begin) = run.plugin.begin_cb.filter(|_| !run.has_begun.replace(true)) {
                begin(context, transaction);
            }
            call(run);
        });
        shift_by(run.shift.wrapping_neg());
    }
}

#[pg_guard]
extern "C-unwind" fn on_begin(
    _context: *mut LogicalDecodingContext,
    _transaction: *mut ReorderBufferTXN,
) {
    current().has_begun.set(false);
}

#[pg_guard]
unsafe extern "C-unwind" fn on_commit(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    position: u64,
) {
    if !current().has_begun.get() {
        return;
    }
    // SAFETY: passes the call on.
    unsafe {
        call_plugin(context, transaction, |run| {
            if let Some(commit) = run.plugin.commit_cb {
                commit(context, transaction, position + run.shift);
            }
        });
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_truncate(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    count: c_int,
    tables: *mut pg_sys::Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: passes the call on.
    unsafe {
        call_plugin(context, transaction, |run| {
            if let Some(truncate) = run.plugin.truncate_cb {
                truncate(context, transaction, count, tables, change);
            }
        });
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn on_change(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    table: pg_sys::Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: the change is one of this open table.
    unsafe {
        let (table, hooks) = (Relation::from_ptr(table), current().hooks);
        if (hooks.hides_table)(table) {
            return;
        }
        let deletes = (hooks.deletes_before)(table);
        send_changes(context, transaction, &deletes, (*change).lsn);
        let [old, new] = [(*change).data.tp.oldtuple, (*change).data.tp.newtuple].map(|tuple| {
            let tuple = tuple.as_mut()?;
            #[cfg(any(feature = "pg15", feature = "pg16"))]
            let tuple = &mut tuple.tuple;
            Some(Row::new(table, tuple))
        });
        let is_insert = (*change).action == REORDER_BUFFER_CHANGE_INSERT;
        let delete = |row| send_row(context, transaction, row, ChangeKind::Delete, (*change).lsn);
        match new.map(|new| (hooks.treatment)(old, new, is_insert)) {
            Some(Treatment::Withhold) => return old.into_iter().for_each(delete),
            Some(Treatment::DeleteFirst) => new.into_iter().for_each(delete),
            Some(Treatment::Send) | None => {}
        }
        send_change(context, transaction, table, change);
    }
}

/// # Safety
///
/// As for [`call_plugin`]. The change must be one of this table.
unsafe fn send_change(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    table: &Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: the caller's promise.
    unsafe {
        call_plugin(context, transaction, |run| {
            (*change).lsn += run.shift;
            if let Some(send) = run.plugin.change_cb {
                send(context, transaction, table.as_ptr(), change);
            }
            (*change).lsn -= run.shift;
        });
    }
}

/// # Safety
///
/// As for [`call_plugin`].
unsafe fn send_row(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    row: Row,
    kind: ChangeKind,
    position: u64,
) {
    // SAFETY: plug-ins read only the fields that are set here.
    unsafe {
        #[cfg(any(feature = "pg15", feature = "pg16"))]
        let mut tuple = pg_sys::ReorderBufferTupleBuf {
            tuple: *row.tuple(),
            ..Default::default()
        };
        #[cfg(not(any(feature = "pg15", feature = "pg16")))]
        let mut tuple = *row.tuple();
        let mut change = ReorderBufferChange {
            lsn: position,
            action: kind as _,
            txn: transaction,
            ..Default::default()
        };
        match kind {
            ChangeKind::Delete => change.data.tp.oldtuple = &raw mut tuple,
            ChangeKind::Insert | ChangeKind::Update => change.data.tp.newtuple = &raw mut tuple,
        }
        send_change(context, transaction, row.table(), &raw mut change);
    }
}

#[pg_guard]
#[expect(clippy::too_many_arguments, reason = "PostgreSQL's callback")]
unsafe extern "C-unwind" fn on_message(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    position: u64,
    is_transactional: bool,
    prefix: *const c_char,
    length: usize,
    content: *const c_char,
) {
    let run = current();
    // SAFETY: the message has a terminated prefix and so many bytes. A transactional one is sent with its transaction's catalog.
    unsafe {
        let bytes = std::slice::from_raw_parts(content.cast(), length);
        let replaced = (run.hooks.replace_message)(CStr::from_ptr(prefix), bytes);
        let pass_on = |run: &Run| {
            if let Some(send) = run.plugin.message_cb {
                let at = position + run.shift;
                send(
                    context,
                    transaction,
                    at,
                    is_transactional,
                    prefix,
                    length,
                    content,
                );
            }
        };
        match replaced {
            Some(changes) => send_changes(context, transaction, &changes, position),
            None if is_transactional => call_plugin(context, transaction, pass_on),
            None => pg_guard_ffi_boundary(|| pass_on(run)),
        }
    }
}

/// # Safety
///
/// As for [`call_plugin`], unless there are no changes.
unsafe fn send_changes(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    all: &[InjectedChanges],
    position: u64,
) {
    for changes in all {
        changes.with_row(|row| {
            for kind in changes.kinds {
                // SAFETY: the caller's promise.
                unsafe { send_row(context, transaction, row, *kind, position) };
            }
        });
    }
}
