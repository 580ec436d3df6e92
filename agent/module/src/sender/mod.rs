//! The mesh's WAL senders: they mark and relay transactions (`docs/design/causal-order.md`), send rows in batches, and
//! decode several records at a time.

mod batch;
mod costs;
mod flow;
mod keepalives;
pub mod key_columns;
mod lag;
mod ledger;
mod marks;
mod memory;
mod messages;
mod pace;
mod read_ahead;
mod records;
mod running;
mod sequences;
pub mod shutdown;
pub mod streaming;
mod truncate;
mod version;

use crate::mesh::{format, mark, origins};
use crate::pg;
use ledger::Ledger;
use pgrx::pg_sys;

/// Call it once, in a transaction of a WAL sender of the mesh.
pub fn install() {
    format::require_migrated();
    batch::install();
    key_columns::install();
    read_ahead::install();
    let request = pg::read_setting(c"pgaa.stream");
    // A subscriber without the module asks for nothing, and can't read marks.
    if let Some(request) = str::from_utf8(&request).ok().and_then(mark::parse_request) {
        let mut others = origins::read_origins();
        for own in others.extract_if(.., |origin| origin.number == 0) {
            sequences::set_own_node(own.node);
        }
        let nodes = others.iter().map(|origin| (origin.number, origin.node));
        marks::install(Ledger::new(nodes, &request));
        records::install(others);
    }
}

/// Does `synchronous_standby_names` name the subscriber? An administrator may have set that.
fn is_named_standby() -> bool {
    // SAFETY: only this process writes its `WalSnd`.
    unsafe { pg_sys::MyWalSnd.as_ref() }.is_some_and(|it| it.sync_standby_priority > 0)
}

/// Adds one of pglogical's messages to the stream.
///
/// It has a position only within a part of a running transaction. In the commit callback that would be the
/// transaction's end, and the subscriber could confirm it before it has committed.
///
/// # Safety
///
/// Call it from a callback of the output plug-in.
unsafe fn emit_message(context: *mut pg_sys::LogicalDecodingContext, message: &[u8]) {
    // SAFETY: the caller's promise.
    unsafe { emit_at(context, message, running::is_in_part()) }
}

/// # Safety
///
/// As for [`emit_message`].
unsafe fn emit_at(
    context: *mut pg_sys::LogicalDecodingContext,
    message: &[u8],
    has_position: bool,
) {
    // SAFETY: PostgreSQL copies the message.
    unsafe {
        pg_sys::OutputPluginPrepareWrite(context, has_position);
        pg_sys::appendBinaryStringInfo((*context).out, message.as_ptr().cast(), message.len() as _);
        pg_sys::OutputPluginWrite(context, has_position);
    }
}
