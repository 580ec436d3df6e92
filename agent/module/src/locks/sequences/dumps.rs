//! Gives `pg_dump` the highest value of a sequence on any node. This node's own may lie below keys that the dump has.

use super::numbering::Numbering;
use crate::mesh::own_function::{call_with, find_own_function};
use crate::pg::{self, sequence};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Query};
use std::ffi::c_char;

const QUERY: &[u8] = b"SELECT last_value, is_called FROM ";

/// Call it before a query is planned.
///
/// # Safety
///
/// The text must be null, or that of the query.
#[pg_guard]
pub unsafe extern "C-unwind" fn amend_query(query: *mut Query, text: *const c_char) {
    // SAFETY: the caller's promise. Each list has nodes of one type, and our function takes an OID and returns an int8.
    unsafe {
        if pg::optional_str(text).is_some_and(|it| it.to_bytes().starts_with(QUERY))
            && let [table] = pg::list_cells((*query).rtable)
            && let [value, is_called] = pg::list_cells((*query).targetList)
            && let table = (*table.ptr_value.cast::<pg_sys::RangeTblEntry>()).relid
            && Numbering::of(table).is_some()
            && let Some(function) = find_own_function(c"last_given", &[pg_sys::OIDOID])
            && let Some(given) = call_with(function, &[table.into()])
        {
            let constants = [
                (value, sequence::constant(pg_sys::INT8OID, given)),
                (is_called, sequence::constant(pg_sys::BOOLOID, true.into())),
            ];
            for (target, constant) in constants {
                (*target.ptr_value.cast::<pg_sys::TargetEntry>()).expr = constant;
            }
        }
    }
}
