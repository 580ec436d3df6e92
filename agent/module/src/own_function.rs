//! Finds functions of the schema `pgaa`.

use pgrx::pg_sys::{self, Oid};
use std::ffi::{CStr, c_int};
use std::ptr::null_mut;

/// Raises an error if there is none with these argument types.
pub fn own_function(name: &'static CStr, arguments: &[Oid]) -> Oid {
    // SAFETY: a catalog lookup, which only reads the names.
    unsafe {
        let qualified = [c"pgaa", name].iter().fold(null_mut(), |list, part| {
            pg_sys::lappend(list, pg_sys::makeString(part.as_ptr().cast_mut()).cast())
        });
        pg_sys::LookupFuncName(
            qualified,
            arguments.len() as c_int,
            arguments.as_ptr(),
            false,
        )
    }
}
