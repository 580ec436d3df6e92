//! Tells the subscriber which schema changes this node had when it wrote a row.

use crate::mesh::{schema_version, wire};
use crate::pg::Relation;
use crate::pg::scratch::Scratch;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, LogicalDecodingContext};
use std::cell::{Cell, RefCell};

thread_local! {
    /// The identity of the historic snapshot that was read last.
    static READ_WITH: Cell<[u32; 5]> = const { Cell::new([0; 5]) };
    static SENT: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Call it before a change of this table is sent.
///
/// # Safety
///
/// The caller must be a callback of the output plug-in.
#[pg_guard]
pub unsafe extern "C-unwind" fn announce_version(
    context: *mut LogicalDecodingContext,
    table: &Relation,
) {
    // SAFETY: during a callback of the output plug-in the catalog's snapshot is the historic one.
    let (snapshot, identity) = unsafe {
        let snapshot = pg_sys::GetCatalogSnapshot(pg_sys::RelationRelationId);
        let it = &*snapshot;
        let own_xid = if it.subxcnt > 0 {
            (*it.subxip).into()
        } else {
            0
        };
        let identity = [it.xmin.into(), it.xmax.into(), it.xcnt, own_xid, it.curcid];
        (snapshot, identity)
    };
    let is_ours =
        || table.schema() == crate::mesh::worker::own_schema() && table.name() != c"row_change";
    if READ_WITH.get() == identity || is_ours() {
        return;
    }
    // SAFETY: the snapshot is historic, and the result is Rust's own value.
    let version =
        unsafe { Scratch::new(c"pgaa version").run(|| schema_version::read_version(snapshot)) };
    READ_WITH.set(identity);
    if SENT.replace(version.clone()) != version {
        // SAFETY: the caller's promise.
        unsafe { super::emit_message(context, &wire::schema_version(&version)) };
    }
}
