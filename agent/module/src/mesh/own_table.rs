//! Reads `pgaa.local`, and writes messages into tables of the schema `pgaa`, with no query and no need for privileges.

use super::{scope, worker};
use crate::pg::{self, Call, OpenRelation, Relation, Row, RowTrigger, Scan};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum};
use std::ffi::CStr;
use std::ptr::null_mut;

/// A little less than `TOAST_TUPLE_THRESHOLD`.
const INLINE_BYTES_MAX: u32 = 2000;

/// In another database any role can create a schema with our name, so the table must belong to a superuser.
fn open(name: &CStr, lock: u32) -> Option<OpenRelation> {
    let oid = pg::relation_oid(worker::own_schema(), name);
    let table = (oid != pg_sys::InvalidOid).then(|| OpenRelation::any(oid, lock))?;
    pg::is_superuser(table.class().relowner).then_some(table)
}

/// `None` if the table is missing, or the lock isn't free. The lock lasts until the end of the transaction.
pub fn open_if_unlocked(name: &CStr, lock: u32) -> Option<OpenRelation> {
    let oid = pg::relation_oid(worker::own_schema(), name);
    pg::try_lock_relation(oid, lock).then(|| open(name, pg_sys::NoLock))?
}

/// The newest value of a boolean or integer column of `pgaa.local`. Keeps no lock. Needs a transaction.
pub fn read_local_column(column: &CStr) -> Option<usize> {
    let table = open(c"local", pg_sys::AccessShareLock)?;
    let number = pg::column_number(table.oid(), column);
    let mut scan = Scan::all(&table);
    scan.next_row()?.datum(number).map(Datum::value)
}

/// Keeps no lock. Needs a transaction.
pub fn has_rows(name: &CStr) -> bool {
    open(name, pg_sys::AccessShareLock).is_some_and(|table| Scan::all(&table).next_row().is_some())
}

pub fn is_on(column: &CStr) -> bool {
    read_local_column(column).is_some_and(|value| value != 0)
}

/// Writes a message into the WAL. Only its insert is replicated, so it is deleted at once.
///
/// # Safety
///
/// The values must have the types of the table's columns.
pub unsafe fn insert_transient(name: &CStr, message: &[Option<Datum>]) {
    let table = open(name, pg_sys::RowExclusiveLock).map(OpenRelation::keep_lock);
    let Some(table) = table.filter(|table| table.column_count() == message.len()) else {
        pgrx::error!(
            "pgaa.{} is missing, or has unknown columns",
            name.to_string_lossy()
        );
    };
    // SAFETY: the caller's promise. The table has so many columns, and no index.
    let write =
        || unsafe { insert_and_delete(&table, form_row(&table, message.iter().copied()).tuple()) };
    // The TOAST table needs a snapshot. None is active between two replicated rows, or just before a commit.
    if pg::has_active_snapshot() {
        write()
    } else {
        pg::with_transaction_snapshot(write)
    }
}

/// Frees the tuple.
///
/// # Safety
///
/// The tuple must be a new row for this table, which has no index.
unsafe fn insert_and_delete(table: &Relation, tuple: pg_sys::HeapTuple) {
    let table = table.as_ptr();
    // SAFETY: the caller's promise.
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
pub extern "C-unwind" fn emit_message(call: Call) -> Datum {
    let RowTrigger { table, row, .. } = call.row_trigger();
    if table.schema() != worker::own_schema() {
        pgrx::error!("this function is a trigger of pgaa's own tables");
    }
    // SAFETY: the tuple is a copy. Our tables with this trigger have no index.
    unsafe { insert_and_delete(table, pg_sys::heap_copytuple(row.tuple())) };
    if scope::is_mesh_process() {
        row.tuple().into()
    } else {
        Datum::null()
    }
}

/// Values and null flags, as PostgreSQL takes them.
pub fn split_nulls(values: impl Iterator<Item = Option<Datum>>) -> (Vec<Datum>, Vec<bool>) {
    values
        .map(|value| (value.unwrap_or(0.into()), value.is_none()))
        .unzip()
}

/// A new row in the current memory context.
///
/// # Safety
///
/// There must be one value for each column, of that column's type.
pub unsafe fn form_row(table: &Relation, values: impl Iterator<Item = Option<Datum>>) -> Row<'_> {
    let (mut values, mut nulls) = split_nulls(values);
    let (columns, values, nulls) = (table.descriptor(), values.as_mut_ptr(), nulls.as_mut_ptr());
    // SAFETY: the caller's promise.
    unsafe { Row::new(table, pg_sys::heap_form_tuple(columns, values, nulls)) }
}

/// One of our tables with an `int8` as its primary key. Reading it takes no predicate lock, and sees the newest rows.
pub struct KeyedTable(OpenRelation);

impl KeyedTable {
    /// The lock lasts until the end of the transaction.
    pub fn open(name: &CStr, lock: u32) -> Option<KeyedTable> {
        open(name, lock).map(|table| KeyedTable(table.keep_lock()))
    }

    pub fn relation(&self) -> &Relation {
        &self.0
    }

    /// A copy of the row.
    pub fn find(&self, key: i64) -> Option<Row<'_>> {
        let mut condition = [pg_sys::ScanKeyData::default()];
        let equal = pg_sys::BTEqualStrategyNumber as u16;
        let function = pg_sys::F_INT8EQ.into();
        let snapshot = &raw mut pg_sys::SnapshotSelfData;
        // SAFETY: the condition fits the index's one column. The row is copied before the scan ends.
        unsafe {
            pg_sys::ScanKeyInit(&mut condition[0], 1, equal, function, key.into());
            let mut scan = Scan::new(&self.0, snapshot, self.0.identity_index(), &mut condition);
            let copy = pg_sys::heap_copytuple(scan.next_row()?.tuple());
            Some(Row::new(&self.0, copy))
        }
    }

    /// Finds the row and locks it. It can be changed even if the current command has written it.
    pub fn lock(&self, key: i64) -> Option<Row<'_>> {
        loop {
            let row = self.find(key)?;
            if row.is_own() {
                pg::next_command();
                return Some(row);
            }
            // SAFETY: our tables are heaps.
            let locked = unsafe { pg::lock_row(&self.0, row.tuple_id(), pg::RowLock::NoKeyUpdate) };
            if locked.is_some() {
                return locked;
            }
        }
    }

    /// Inserts a row, or replaces a locked one.
    ///
    /// # Safety
    ///
    /// The values must be those of all columns.
    pub unsafe fn put(&self, replaced: Option<Row>, row: &[Option<Datum>]) {
        let table = self.0.as_ptr();
        // SAFETY: the caller's promise. The table's only index is on a plain column.
        unsafe {
            let tuple = form_row(&self.0, row.iter().copied()).tuple();
            match replaced {
                Some(old) => {
                    pg_sys::CatalogTupleUpdate(table, &raw mut (*old.tuple()).t_self, tuple)
                }
                None => pg_sys::CatalogTupleInsert(table, tuple),
            }
        }
    }

    pub fn delete(&self, locked: Row) {
        // SAFETY: the row is one of this table.
        unsafe { pg_sys::CatalogTupleDelete(self.0.as_ptr(), &raw mut (*locked.tuple()).t_self) };
    }
}
