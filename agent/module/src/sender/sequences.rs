//! Tells the subscriber how far this node has gone in its sequences: see `docs/design/sequences.md`.
//!
//! `nextval()` logs a value ahead of those that it gives. So a position that arrives with a transaction covers its keys.

use crate::mesh::json::{self, Json};
use crate::mesh::mark::Node;
use crate::mesh::{wire, worker};
use crate::pg::{self, Row, copy_bytes};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext, Oid, ReorderBufferTXN, XLogRecPtr};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A tablespace and a file in it.
type File = (u32, u32);

/// A sequence's WAL records since its position was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Logged {
    /// The lowest value that counted as given.
    first: Option<i64>,
    last: i64,
    is_called: bool,
    xid: u32,
}

unsafe extern "C-unwind" {
    #[cfg_attr(feature = "pg15", link_name = "RelidByRelfilenode")]
    fn RelidByRelfilenumber(tablespace: Oid, file: Oid) -> Oid;
}

static mut NEXT_COMMIT: pg_sys::LogicalDecodeCommitCB = None;

thread_local! {
    static OWN_NODE: Cell<Node> = const { Cell::new(0) };
    static UNSENT: RefCell<BTreeMap<File, Logged>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn set_own_node(node: Node) {
    OWN_NODE.set(node);
}

/// Call it once.
pub fn install(callbacks: &mut pg_sys::OutputPluginCallbacks) {
    // SAFETY: a variable of this process.
    unsafe { NEXT_COMMIT = callbacks.commit_cb.replace(on_commit) };
}

/// Reads `xl_seq_rec` and the row behind it: the database, the file, the value, and whether that was given.
fn parse_record(data: &[u8]) -> Option<(u32, File, i64, bool)> {
    const HEADER_LENGTH_AT: usize = 22;
    const IS_CALLED_AT: usize = 16;
    let (locator, row) = data.split_first_chunk::<12>()?;
    let [tablespace, database, file] = <[[u8; 4]; 3]>::try_from(locator.as_chunks().0)
        .ok()?
        .map(u32::from_ne_bytes);
    let columns = row.get(usize::from(*row.get(HEADER_LENGTH_AT)?)..)?;
    let last = i64::from_ne_bytes(*columns.first_chunk()?);
    Some((
        database,
        (tablespace, file),
        last,
        *columns.get(IS_CALLED_AT)? != 0,
    ))
}

/// Takes the data of a WAL record of a sequence.
pub fn note_record(data: &[u8], xid: u32) {
    let here = pg::database_oid().to_u32();
    if let Some((_, file, last, is_called)) = parse_record(data).filter(|it| it.0 == here) {
        UNSENT.with_borrow_mut(|unsent| {
            let earlier = unsent.get(&file).and_then(|logged| logged.first);
            let first = earlier.into_iter().chain(is_called.then_some(last)).min();
            unsent.insert(
                file,
                Logged {
                    first,
                    last,
                    is_called,
                    xid,
                },
            );
        });
    }
}

unsafe extern "C-unwind" fn on_commit(
    context: *mut LogicalDecodingContext,
    transaction: *mut ReorderBufferTXN,
    commit: XLogRecPtr,
) {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        if (*transaction).origin_id == 0 {
            send_unsent(context);
        }
        if let Some(next) = NEXT_COMMIT {
            next(context, transaction, commit);
        }
    }
}

/// Sends the remaining positions at the end of the transaction, which may have created the sequence.
///
/// # Safety
///
/// Call it from a callback of the output plug-in.
#[pg_guard]
pub unsafe extern "C-unwind" fn send_unsent(context: *mut LogicalDecodingContext) {
    let mut unsent = UNSENT.take();
    if unsent.is_empty() {
        return;
    }
    let mut positions = Vec::new();
    // SAFETY: during a callback of the output plug-in the catalog's snapshot is the historic one.
    let running_from: u32 =
        unsafe { (*pg_sys::GetCatalogSnapshot(pg_sys::RelationRelationId)).xmin }.into();
    unsent.retain(|&(tablespace, file), logged| {
        // SAFETY: a catalog lookup. The closure owns nothing that an error would have to drop.
        let sequence = unsafe {
            pg_sys::ffi::pg_guard_ffi_boundary(|| {
                RelidByRelfilenumber(tablespace.into(), file.into())
            })
        };
        positions.extend(position_json(sequence, logged));
        // The transaction that has created the file may still commit.
        sequence == pg_sys::InvalidOid && logged.xid.wrapping_sub(running_from).cast_signed() >= 0
    });
    UNSENT.set(unsent);
    if !positions.is_empty() {
        // SAFETY: the caller's promise.
        unsafe { send_positions(context, &json::array(positions)) };
    }
}

/// As `pgaa.note_positions()` takes it. `None` unless it is a user's sequence. Needs a transaction.
fn position_json(sequence: Oid, logged: &Logged) -> Option<Json> {
    let limits = pg::sequence::definition(sequence)?;
    // SAFETY: catalog lookups, whose results are null or strings.
    let name = unsafe {
        let schema = pg_sys::get_rel_namespace(sequence);
        (schema != worker::own_schema()).then_some(())?;
        let schema = pg_sys::get_namespace_name(schema);
        let name = pg_sys::get_rel_name(sequence);
        copy_bytes(pg_sys::quote_qualified_identifier(schema, name))
    };
    let step = if logged.is_called {
        0
    } else {
        limits.increment
    };
    Some(json::array([
        json::text(name),
        json::plain(OWN_NODE.get()),
        json::plain(limits.min),
        json::plain(limits.max),
        logged.first.map_or_else(json::null, json::plain),
        json::plain(logged.last.saturating_sub(step)),
    ]))
}

/// Passes on a row that `pgaa.send_positions()` has inserted.
///
/// # Safety
///
/// Call it from a callback of the output plug-in, with a row of `pgaa.stream_sequence`.
pub unsafe fn forward_positions(context: *mut LogicalDecodingContext, row: Row) {
    if let Some(text) = row.datum(1) {
        // SAFETY: the column is a text.
        unsafe { send_positions(context, pg::c_string(text).to_bytes()) }
    }
}

/// # Safety
///
/// Call it from a callback of the output plug-in.
unsafe fn send_positions(context: *mut LogicalDecodingContext, positions: &[u8]) {
    for message in wire::sequence_messages(positions) {
        // SAFETY: the caller is a callback of the output plug-in.
        unsafe { super::emit_message(context, &message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_names_its_file_and_value() {
        let locator = [7_u32, 8, 9].map(u32::to_ne_bytes).concat();
        let columns = [33_i64, 0].map(i64::to_ne_bytes).concat();
        let record = [&locator[..], &[0; 22], &[24, 0], &columns, &[1]].concat();
        assert_eq!(parse_record(&record), Some((8, (7, 9), 33, true)));
        assert_eq!(parse_record(&record[..record.len() - 1]), None);
    }
}
