//! Checks deferrable unique and exclusion constraints when a replicated transaction commits: see
//! `docs/design/deferrable-constraints.md`.

pub mod trigger;

use crate::confine::scope;
use crate::scratch::Scratch;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, IndexUniqueCheck, Oid, Relation};
use std::cell::RefCell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

const LOCK: c_int = pg_sys::RowExclusiveLock as c_int;

/// An index entry that may violate its constraint.
struct Entry {
    table: Oid,
    index: Oid,
    /// Of the table and the index.
    files: [Oid; 2],
    row: pg_sys::ItemPointerData,
}

thread_local! {
    static PENDING: RefCell<Vec<Entry>> = const { RefCell::new(Vec::new()) };
}

pub fn install() {
    // SAFETY: the callback takes no argument, and the library is never unloaded.
    unsafe { pg_sys::RegisterXactCallback(Some(on_transaction), null_mut()) }
}

/// PostgreSQL's own check is a trigger, which doesn't fire here.
fn replicates() -> bool {
    // SAFETY: copies a setting.
    let role = unsafe { pg_sys::SessionReplicationRole };
    role == pg_sys::SESSION_REPLICATION_ROLE_REPLICA as c_int && scope::is_mesh_process()
}

/// Has this process note the new entries of the deferrable indexes of an open table.
unsafe fn watch(table: Relation) {
    if !replicates() {
        return;
    }
    // SAFETY: each entry of this process's cache has its own copy of the access method's functions.
    unsafe {
        for_each_index(table, |index| {
            if !(*(*index).rd_index).indimmediate {
                (*(*index).rd_indam).aminsert = Some(insert);
            }
        });
    }
}

/// The indexes stay locked, so nobody can rebuild them.
unsafe fn for_each_index(table: Relation, mut visit: impl FnMut(Relation)) {
    // SAFETY: the table is open, and the list is a copy.
    unsafe {
        let Some(list) = pg_sys::RelationGetIndexList(table).as_ref() else {
            return;
        };
        for cell in std::slice::from_raw_parts(list.elements, list.length as usize) {
            let index = pg_sys::index_open(cell.oid_value, LOCK);
            visit(index);
            pg_sys::index_close(index, pg_sys::NoLock as c_int);
        }
    }
}

/// Inserts as the access method does, but reports no possible violation: pglogical would fail on that.
unsafe extern "C-unwind" fn insert(
    index: Relation,
    values: *mut pg_sys::Datum,
    nulls: *mut bool,
    row: pg_sys::ItemPointer,
    table: Relation,
    check: IndexUniqueCheck::Type,
    unchanged: bool,
    info: *mut pg_sys::IndexInfo,
) -> bool {
    // SAFETY: passes the call on unchanged. `info` is the statement's own. This frame owns nothing, so an error may
    // jump over it.
    unsafe {
        let is_unique = original(index)
            .is_some_and(|insert| insert(index, values, nulls, row, table, check, unchanged, info));
        let is_doubtful = (*(*index).rd_index).indisexclusion
            || check == IndexUniqueCheck::UNIQUE_CHECK_PARTIAL && !is_unique;
        if !is_doubtful || !replicates() {
            return is_unique;
        }
        (*info).ii_ExclusionOps = null_mut();
        let entry = Entry {
            table: (*table).rd_id,
            index: (*index).rd_id,
            files: [table, index].map(|relation| (*(*relation).rd_rel).relfilenode),
            row: *row,
        };
        PENDING.with_borrow_mut(|pending| pending.push(entry));
        true
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn original(index: Relation) -> pg_sys::aminsert_function {
    // SAFETY: the handler of an open index allocates its answer.
    unsafe {
        let method = pg_sys::GetIndexAmRoutine((*index).rd_amhandler);
        let insert = (*method).aminsert;
        pg_sys::pfree(method.cast());
        insert
    }
}

#[pg_guard]
extern "C-unwind" fn on_transaction(event: pg_sys::XactEvent::Type, _argument: *mut c_void) {
    match event {
        pg_sys::XactEvent::XACT_EVENT_PRE_COMMIT => check_pending(),
        _ => drop(PENDING.take()),
    }
}

/// Raises PostgreSQL's error for the first violation.
fn check_pending() {
    while let Some(entry) = PENDING.with_borrow_mut(Vec::pop) {
        // SAFETY: the relations are open during the check, and nothing is kept of the memory context.
        unsafe {
            Scratch::new(c"pgaa recheck").run(|| {
                let opened @ [table, index] =
                    [entry.table, entry.index].map(|oid| pg_sys::try_relation_open(oid, LOCK));
                if !table.is_null() && !index.is_null() && entry.exists(table, index) {
                    recheck(table, &entry);
                }
                for relation in opened.into_iter().filter(|relation| !relation.is_null()) {
                    pg_sys::relation_close(relation, pg_sys::NoLock as c_int);
                }
            });
        }
    }
}

impl Entry {
    /// `TRUNCATE` or a rewrite may have followed. These build the index again, which checks all rows.
    unsafe fn exists(&self, table: Relation, index: Relation) -> bool {
        // SAFETY: both are open.
        unsafe {
            let files = [table, index].map(|relation| (*(*relation).rd_rel).relfilenode);
            let blocks =
                pg_sys::RelationGetNumberOfBlocksInFork(table, pg_sys::ForkNumber::MAIN_FORKNUM);
            files.iter().any(|file| self.files.contains(file))
                && pgrx::itemptr::item_pointer_get_both(self.row).0 < blocks
        }
    }
}

/// Calls the constraint's own trigger function. It skips a row that is gone, and waits for concurrent writers.
unsafe fn recheck(table: Relation, entry: &Entry) {
    // SAFETY: the table is open, and the function reads only the fields that are set here.
    unsafe {
        let mut slot = pg_sys::TupleTableSlot {
            tts_tid: entry.row,
            ..Default::default()
        };
        let mut trigger = pg_sys::Trigger {
            tgconstrindid: entry.index,
            ..Default::default()
        };
        let mut data = pg_sys::TriggerData {
            type_: pg_sys::NodeTag::T_TriggerData,
            tg_event: pg_sys::TRIGGER_EVENT_AFTER
                | pg_sys::TRIGGER_EVENT_ROW
                | pg_sys::TRIGGER_EVENT_INSERT,
            tg_relation: table,
            tg_trigger: &raw mut trigger,
            tg_trigslot: &raw mut slot,
            ..Default::default()
        };
        let mut call = pg_sys::FunctionCallInfoBaseData {
            context: (&raw mut data).cast(),
            ..Default::default()
        };
        pg_sys::PushActiveSnapshot(pg_sys::GetTransactionSnapshot());
        pg_sys::unique_key_recheck(&raw mut call);
        pg_sys::PopActiveSnapshot();
    }
}

/// `pgaa.check_deferred`
#[pg_guard]
pub unsafe extern "C-unwind" fn check_deferred(_call: pg_sys::FunctionCallInfo) -> pg_sys::Datum {
    check_pending();
    pg_sys::Datum::null()
}
