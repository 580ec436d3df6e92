//! Hides our rows and logical messages from slots that aren't the mesh's, whatever their output plug-in is.

use super::{consumers, is_own_schema, publications};
use crate::mesh::record::Record;
use crate::pg::decoder::Decoder;
use crate::pg::scratch::Scratch;
use crate::pg::tree::Tree;
use crate::pg::{self, Relation};
use crate::session::feeds;
use pgrx::pg_guard;
use pgrx::pg_sys::{
    self, LogicalDecodingContext, ReorderBuffer, ReorderBufferChange, ReorderBufferTXN, RmgrIds,
};
use std::ffi::c_int;
use std::ptr::{fn_addr_eq, null_mut};

/// The resource managers whose records carry all changes, messages and commits, and the one whose record completes a new slot.
const WRAPPED: [RmgrIds::Type; 5] = [
    RmgrIds::RM_XACT_ID,
    RmgrIds::RM_HEAP_ID,
    RmgrIds::RM_HEAP2_ID,
    RmgrIds::RM_LOGICALMSG_ID,
    RmgrIds::RM_STANDBY_ID,
];

/// The callbacks for a transaction that has committed, and for one in progress.
const COMMITTED: usize = 0;
const STREAMED: usize = 1;

static mut NEXT: [Option<pg::Decode>; WRAPPED.len()] = [None; WRAPPED.len()];
// PostgreSQL's own functions, which are the same for all slots.
static mut NEXT_CHANGE: [pg_sys::ReorderBufferApplyChangeCB; 2] = [None; 2];
static mut NEXT_TRUNCATE: [pg_sys::ReorderBufferApplyTruncateCB; 2] = [None; 2];

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread. These managers exist, and `decode` passes each record on.
    unsafe { NEXT = WRAPPED.map(|manager| pg::replace_decoder(manager, decode_hook)) };
}

unsafe extern "C-unwind" fn decode_hook(
    context: *mut LogicalDecodingContext,
    buffer: *mut pg_sys::XLogRecordBuffer,
) {
    // SAFETY: the reader has decoded a record. This frame owns nothing, so an error may jump over it.
    unsafe {
        let record = Record::of(context);
        if feeds::is_consumer(pg::name_text(&(*(*context).slot).data.plugin))
            && !before_consumer_record(context, record)
        {
            return;
        }
        let index = WRAPPED
            .iter()
            .position(|wrapped| *wrapped == record.manager());
        if let Some(next) = index.and_then(|index| NEXT[index]) {
            next(context, buffer);
        }
    }
}

/// Returns whether a consumer's record is still to be decoded.
///
/// # Safety
///
/// The context must be decoding this record.
#[pg_guard]
unsafe extern "C-unwind" fn before_consumer_record(
    context: *mut LogicalDecodingContext,
    record: Record,
) -> bool {
    // SAFETY: the caller's promise.
    unsafe {
        let decoder = Decoder::new(context);
        if !has_filter(&*(*context).reorder) {
            let is_checked = consumers::check_slot(&*context);
            install_filter(&mut *(*context).reorder);
            if feeds::serve(decoder, || {
                _ = is_checked.then(|| consumers::check_position(decoder))
            }) {
                return false;
            }
        }
        feeds::admit(decoder, record)
    }
}

/// A session gets a new buffer for each read of a slot.
fn has_filter(buffer: &ReorderBuffer) -> bool {
    // SAFETY: copies a variable of this process.
    let own_and_next = buffer.apply_change.zip(unsafe { NEXT_CHANGE[COMMITTED] });
    own_and_next.is_some_and(|(own, next)| !fn_addr_eq(own, next))
}

fn install_filter(buffer: &mut ReorderBuffer) {
    // SAFETY: variables of this process.
    unsafe {
        if let [None, _] = NEXT_CHANGE {
            NEXT_CHANGE = [buffer.apply_change, buffer.stream_change];
            NEXT_TRUNCATE = [buffer.apply_truncate, buffer.stream_truncate];
        }
    }
    buffer.apply_change = Some(on_change::<COMMITTED>);
    buffer.stream_change = Some(on_change::<STREAMED>);
    buffer.apply_truncate = Some(on_truncate::<COMMITTED>);
    buffer.stream_truncate = Some(on_truncate::<STREAMED>);
}

unsafe extern "C-unwind" fn on_change<const KIND: usize>(
    buffer: *mut ReorderBuffer,
    transaction: *mut ReorderBufferTXN,
    table: pg_sys::Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        if let Some(next) = NEXT_CHANGE[KIND].filter(|_| is_shown(buffer, table)) {
            next(buffer, transaction, table, change);
        }
    }
}

unsafe extern "C-unwind" fn on_truncate<const KIND: usize>(
    buffer: *mut ReorderBuffer,
    transaction: *mut ReorderBufferTXN,
    count: c_int,
    tables: *mut pg_sys::Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: the caller passes `count` open tables, and closes them in any order. An error may jump over this frame.
    unsafe {
        let mut shown = 0;
        for index in 0..count as usize {
            if is_shown(buffer, *tables.add(index)) {
                tables.add(shown).swap(tables.add(index));
                shown += 1;
            }
        }
        if let Some(next) = NEXT_TRUNCATE[KIND].filter(|_| shown > 0) {
            next(buffer, transaction, shown as c_int, tables, change);
        }
    }
}

/// # Safety
///
/// The buffer must be sending a change of this table.
#[pg_guard]
unsafe extern "C-unwind" fn is_shown(buffer: *mut ReorderBuffer, table: pg_sys::Relation) -> bool {
    // SAFETY: the buffer belongs to a decoding context, whose options are a list of DefElem.
    let (table, options) = unsafe {
        let context = (*buffer).private_data.cast::<LogicalDecodingContext>();
        (
            Relation::from_ptr(table),
            Tree::new((*context).output_plugin_options),
        )
    };
    !is_own_schema(table.schema()) || is_requested(options, table)
}

/// Does one of the publications in pgoutput's options name the table?
fn is_requested(options: Tree, table: &Relation) -> bool {
    let option = options
        .options()
        .find(|(name, _)| *name == b"publication_names");
    let Some(text) = option.and_then(|(_, option)| option.arg().string()) else {
        return false;
    };
    // SAFETY: splits a copy of the text into a list of strings. The result is Rust's own value.
    unsafe {
        Scratch::new(c"pgaa publications").run(|| {
            let mut names = null_mut();
            pg_sys::SplitIdentifierString(pg_sys::pstrdup(text.as_ptr()), b',' as _, &mut names);
            pg::list_cells(names).iter().any(|name| {
                publications::lists_table(
                    pg_sys::get_publication_oid(name.ptr_value.cast(), true),
                    table.oid(),
                )
            })
        })
    }
}
