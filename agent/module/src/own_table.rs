//! Reads `pgaa.local`, and writes messages into tables of the schema `pgaa`, with no query and no need for privileges.

use crate::confine::scope;
use crate::row::Row;
use crate::{internal_trigger, worker};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, Oid, Relation};
use std::ffi::CStr;
use std::ptr::null_mut;

/// A little less than `TOAST_TUPLE_THRESHOLD`.
const INLINE_BYTES_MAX: u32 = 2000;

/// In another database any role can create a schema with our name, so the table must belong to a superuser.
fn open(name: &CStr, lock: u32) -> Option<Relation> {
    // SAFETY: catalog lookups in a transaction.
    unsafe {
        let oid = pg_sys::get_relname_relid(name.as_ptr(), worker::own_schema());
        if oid == pg_sys::InvalidOid {
            return None;
        }
        let table = pg_sys::relation_open(oid, lock as i32);
        if pg_sys::superuser_arg((*(*table).rd_rel).relowner) {
            return Some(table);
        }
        pg_sys::relation_close(table, lock as i32);
        None
    }
}

/// The newest value of a boolean or integer column of `pgaa.local`. Keeps no lock. Needs a transaction.
pub fn local(column: &CStr) -> Option<usize> {
    let table = open(c"local", pg_sys::AccessShareLock)?;
    // SAFETY: the row is read before the scan ends, and the value is not used as a pointer.
    unsafe {
        let number = pg_sys::get_attnum((*table).rd_id, column.as_ptr());
        let scan =
            pg_sys::systable_beginscan(table, Oid::INVALID, false, null_mut(), 0, null_mut());
        let row = pg_sys::systable_getnext(scan)
            .as_mut()
            .filter(|_| number > 0);
        let value = row.and_then(|tuple| Row::new(table, tuple).datum(number));
        pg_sys::systable_endscan(scan);
        pg_sys::relation_close(table, pg_sys::AccessShareLock as i32);
        value.map(Datum::value)
    }
}

pub fn is_on(column: &CStr) -> bool {
    local(column).is_some_and(|value| value != 0)
}

/// Writes a message into the WAL. Only its insert is replicated, so it is deleted at once.
///
/// # Safety
///
/// The values must have the types of the table's columns.
pub unsafe fn emit(name: &CStr, message: &[Option<Datum>]) {
    let (mut values, mut nulls) = split(message.iter().copied());
    // SAFETY: the table is checked to have so many columns, and has no index.
    unsafe {
        let table = open(name, pg_sys::RowExclusiveLock);
        let Some(table) = table.filter(|table| (*(**table).rd_att).natts as usize == message.len())
        else {
            pgrx::error!(
                "pgaa.{} is missing, or has unknown columns",
                name.to_string_lossy()
            );
        };
        let tuple =
            pg_sys::heap_form_tuple((*table).rd_att, values.as_mut_ptr(), nulls.as_mut_ptr());
        insert_and_delete(table, tuple);
        pg_sys::relation_close(table, pg_sys::NoLock as i32);
    }
}

/// Frees the tuple.
unsafe fn insert_and_delete(table: Relation, tuple: pg_sys::HeapTuple) {
    // SAFETY: the tuple is one of this open table.
    unsafe {
        // PostgreSQL keeps each pair of the commands that insert and delete a row in memory. So all messages have the same.
        pg_sys::heap_insert(table, tuple, 0, 0, null_mut());
        if (*tuple).t_len > INLINE_BYTES_MAX {
            // Its values may be in the TOAST table, where a command doesn't see its own insert.
            pg_sys::CommandCounterIncrement();
        }
        let (place, mut failure) = (&raw mut (*tuple).t_self, pg_sys::TM_FailureData::default());
        pg_sys::heap_delete(table, place, 1, null_mut(), true, &mut failure, false);
        pg_sys::heap_freetuple(tuple);
    }
}

/// The first trigger of a table of messages. It emits the row, also for relays. In the mesh's processes the second one applies it.
#[pg_guard]
pub unsafe extern "C-unwind" fn emit_message(call: pg_sys::FunctionCallInfo) -> Datum {
    // SAFETY: the table is checked to be ours. Such tables have no index.
    unsafe {
        let trigger = internal_trigger::row_trigger(call);
        if (*(*trigger.tg_relation).rd_rel).relnamespace != worker::own_schema() {
            pgrx::error!("this function is a trigger of pgaa's own tables");
        }
        insert_and_delete(
            trigger.tg_relation,
            pg_sys::heap_copytuple(trigger.tg_trigtuple),
        );
        match scope::is_mesh_process() {
            true => trigger.tg_trigtuple.into(),
            false => Datum::null(),
        }
    }
}

/// Values and null flags, as PostgreSQL takes them.
pub fn split(values: impl Iterator<Item = Option<Datum>>) -> (Vec<Datum>, Vec<bool>) {
    values
        .map(|value| (value.unwrap_or(0.into()), value.is_none()))
        .unzip()
}

/// One of our tables with an `int8` as its primary key. Reading it takes no predicate lock, and sees the newest rows.
pub struct KeyedTable(Relation);

impl KeyedTable {
    /// The lock lasts until the end of the transaction.
    pub fn open(name: &CStr, lock: u32) -> Option<KeyedTable> {
        open(name, lock).map(KeyedTable)
    }

    /// A copy of the row.
    pub fn find(&self, key: i64) -> Option<Row> {
        let mut condition = pg_sys::ScanKeyData::default();
        // SAFETY: the condition fits the index's one column. The row is copied before the scan ends.
        unsafe {
            pg_sys::ScanKeyInit(
                &mut condition,
                1,
                pg_sys::BTEqualStrategyNumber as u16,
                pg_sys::F_INT8EQ.into(),
                key.into(),
            );
            let (index, snapshot) = (
                pg_sys::RelationGetReplicaIndex(self.0),
                &raw mut pg_sys::SnapshotSelfData,
            );
            let scan = pg_sys::systable_beginscan(self.0, index, true, snapshot, 1, &mut condition);
            let row = pg_sys::systable_getnext(scan)
                .as_mut()
                .map(|tuple| Row::new(self.0, pg_sys::heap_copytuple(tuple)));
            pg_sys::systable_endscan(scan);
            row
        }
    }

    /// The same, locked. It can be changed even if the current command has written it.
    pub fn lock(&self, key: i64) -> Option<Row> {
        loop {
            let row = self.find(key)?;
            if row.is_own() {
                // SAFETY: a trigger may begin a new command.
                unsafe { pg_sys::CommandCounterIncrement() };
                return Some(row);
            }
            // SAFETY: the table is open.
            if let Some(row) = unsafe { crate::changes::lock_row(self.0, row.place()) } {
                return Some(row);
            }
        }
    }

    /// Inserts a row, or replaces a locked one.
    ///
    /// # Safety
    ///
    /// The values must be those of all columns.
    pub unsafe fn put(&self, replaced: Option<Row>, row: &[Option<Datum>]) {
        let (mut values, mut nulls) = split(row.iter().copied());
        // SAFETY: the caller's promise. The table's only index is on a plain column.
        unsafe {
            let tuple =
                pg_sys::heap_form_tuple((*self.0).rd_att, values.as_mut_ptr(), nulls.as_mut_ptr());
            match replaced {
                Some(old) => {
                    pg_sys::CatalogTupleUpdate(self.0, &raw mut (*old.tuple()).t_self, tuple)
                }
                None => pg_sys::CatalogTupleInsert(self.0, tuple),
            }
        }
    }

    pub fn delete(&self, locked: Row) {
        // SAFETY: the row is one of this table.
        unsafe { pg_sys::CatalogTupleDelete(self.0, &raw mut (*locked.tuple()).t_self) };
    }
}

impl Drop for KeyedTable {
    /// After an error the abort closes it.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // SAFETY: it is open.
            unsafe { pg_sys::relation_close(self.0, pg_sys::NoLock as i32) };
        }
    }
}
