//! Sends a `TRUNCATE` from its WAL record: all its tables in one message, at its place in the transaction, from any session.
//!
//! pglogical queues a message for each table when the statement ends, and its receiver empties the table's children too. Those
//! messages are left out for a subscriber that gets ours.

use super::{sequences, version, wire};
use crate::row::{Row, bytes};
use crate::unreadable::{self, WriteChange};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, Relation, ReorderBufferChange, ReorderBufferTXN};
use std::ffi::{CStr, c_int};
use std::ptr::null_mut;
use std::slice;

/// `pglogical.queue.message_type`, and its value for a `TRUNCATE`.
const MESSAGE_TYPE: (i16, u8) = (4, b'T');

/// pglogical gives a table this trigger when it enters a replication set.
const TRIGGER: &[u8] = b"queue_truncate_trigger";

static mut NEXT_CHANGE: pg_sys::LogicalDecodeChangeCB = None;

/// Call it once.
pub fn install(callbacks: &mut pg_sys::OutputPluginCallbacks) {
    callbacks.truncate_cb = Some(send);
    // SAFETY: a variable of this process.
    unsafe { NEXT_CHANGE = callbacks.change_cb.replace(on_change) };
}

unsafe extern "C-unwind" fn on_change(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    table: Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: passes the call on. The table is open. This frame owns nothing, so an error may jump over it.
    unsafe {
        let name = CStr::from_ptr((*(*table).rd_rel).relname.data.as_ptr());
        let is_special = name == c"queue" || name == c"stream_sequence";
        if let Some(next) = NEXT_CHANGE
            && !(is_special && is_replaced(context, table, change))
        {
            version::announce(context, table);
            send_or_report(next, context, transaction, table, change);
        }
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn send_or_report(
    send: WriteChange,
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    table: Relation,
    change: *mut ReorderBufferChange,
) {
    // SAFETY: passes the call on. The table is open.
    unsafe {
        if let Err(reason) = unreadable::try_write(send, context, transaction, table, change) {
            let name = Row::new(table, null_mut()).table_name();
            super::emit(context, &wire::unreadable(&name, &reason));
        }
    }
}

/// Returns whether a message of ours stands for this change.
#[pg_guard]
unsafe extern "C-unwind" fn is_replaced(
    context: *mut LogicalDecodingContext,
    table: Relation,
    change: *mut ReorderBufferChange,
) -> bool {
    // SAFETY: an insert has a new row, and the table is checked to be pglogical's or ours.
    unsafe {
        if (*change).action != pg_sys::ReorderBufferChangeType::REORDER_BUFFER_CHANGE_INSERT {
            return false;
        }
        let tuple = (*change).data.tp.newtuple;
        #[cfg(any(feature = "pg15", feature = "pg16"))]
        let tuple = &raw mut (*tuple).tuple;
        let row = Row::new(table, tuple);
        match &row.table_name()[..] {
            b"pglogical.queue" => {
                let kind = row.datum(MESSAGE_TYPE.0);
                kind.is_some_and(|kind| kind.value() as u8 == MESSAGE_TYPE.1)
            }
            b"pgaa.stream_sequence" => {
                sequences::forward(context, row);
                true
            }
            _ => false,
        }
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn send(
    context: *mut LogicalDecodingContext,
    _transaction: *mut ReorderBufferTXN,
    count: c_int,
    tables: *mut Relation,
    _change: *mut ReorderBufferChange,
) {
    // SAFETY: PostgreSQL passes `count` open tables, and copies each message.
    unsafe {
        let names: Vec<Vec<u8>> = slice::from_raw_parts(tables, count as usize)
            .iter()
            .filter(|table| was_replicated(**table))
            .map(|table| Row::new(*table, null_mut()).table_name())
            .collect();
        if names.is_empty() {
            return;
        }
        version::announce(context, *tables);
        for message in wire::truncate(&names) {
            super::emit(context, &message);
        }
    }
}

/// The receiver knows whether it still is.
///
/// # Safety
///
/// The table must be open.
unsafe fn was_replicated(table: Relation) -> bool {
    // SAFETY: PostgreSQL makes a descriptor only for one trigger or more, and each has a name.
    unsafe {
        (*table).trigdesc.as_ref().is_some_and(|all| {
            slice::from_raw_parts(all.triggers, all.numtriggers as usize)
                .iter()
                .any(|it| it.tgisinternal && bytes(it.tgname).starts_with(TRIGGER))
        })
    }
}
