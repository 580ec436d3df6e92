//! Calls the built-in functions for replication slots.

use super::Call;
use pgrx::pg_sys::{self, Datum};
use std::ffi::CStr;

/// The place of `restart_lsn` among the columns of `pg_get_replication_slots()`.
const RESTART_LSN: usize = 9;

/// Answers a call of `pg_replication_slot_advance()`.
pub fn advance(call: Call) -> Datum {
    // SAFETY: passes the call on.
    unsafe { pg_sys::pg_replication_slot_advance(call.as_ptr()) }
}

/// Answers a call of `pg_get_replication_slots()`. `restart_of` may replace the `restart_lsn` of the slot with a name.
pub fn list(call: Call, restart_of: impl Fn(&CStr) -> Option<u64>) -> Datum {
    // SAFETY: the function fills a tuple store whose first column is a name. The new store lives in the same context as the old one.
    unsafe {
        let answer = pg_sys::pg_get_replication_slots(call.as_ptr());
        let result = &mut *(*call.as_ptr()).resultinfo.cast::<pg_sys::ReturnSetInfo>();
        let outer = pg_sys::MemoryContextSwitchTo((*result.econtext).ecxt_per_query_memory);
        let edited = pg_sys::tuplestore_begin_heap(true, false, pg_sys::work_mem);
        pg_sys::MemoryContextSwitchTo(outer);
        let kind = &raw const pg_sys::TTSOpsMinimalTuple;
        let row = pg_sys::MakeSingleTupleTableSlot(result.setDesc, kind);
        while pg_sys::tuplestore_gettupleslot(result.setResult, true, false, row) {
            pg_sys::slot_getsomeattrs_int(row, (*result.setDesc).natts);
            let (values, nulls) = ((*row).tts_values, (*row).tts_isnull);
            if let Some(restart) = restart_of(super::name_text(&*(*values).cast_mut_ptr())) {
                *values.add(RESTART_LSN) = restart.into();
            }
            pg_sys::tuplestore_putvalues(edited, result.setDesc, values, nulls);
        }
        pg_sys::ExecDropSingleTupleTableSlot(row);
        pg_sys::tuplestore_end(std::mem::replace(&mut result.setResult, edited));
        answer
    }
}
