//! Finds functions of the schema `pgaa`.

use super::worker;
use crate::pg::{self, Procedure};
use pgrx::IntoDatum;
use pgrx::pg_sys::{self, Oid};
use std::ffi::CStr;

/// Raises an error if there is none with these argument types.
pub fn own_function(name: &CStr, arguments: &[Oid]) -> Oid {
    find_own_function(name, arguments)
        .unwrap_or_else(|| pgrx::error!("pgaa.{} does not exist", name.to_string_lossy()))
}

/// Needs no right on the schema. In another database any role can create a schema with our name, so the function must
/// belong to a superuser.
pub fn find_own_function(name: &CStr, arguments: &[Oid]) -> Option<Oid> {
    let row = Procedure::named(worker::own_schema(), name, arguments)?;
    pg::is_superuser(row.proowner).then_some(row.oid)
}

/// Calls a function without arguments, if the database has it. Needs a transaction.
pub fn call_own_function(name: &CStr) {
    call_typed(name, []);
}

/// A value with its type.
pub struct Argument(Oid, pg_sys::Datum);

impl<T: IntoDatum + Copy> From<T> for Argument {
    fn from(value: T) -> Argument {
        let datum = value.into_datum();
        Argument(
            T::type_oid(),
            datum.unwrap_or_else(|| pgrx::error!("an argument is null")),
        )
    }
}

/// `None` for null, and if the database lacks the function.
pub fn call_typed<const N: usize>(name: &CStr, arguments: [Argument; N]) -> Option<pg_sys::Datum> {
    let function = find_own_function(name, &arguments.each_ref().map(|it| it.0))?;
    // SAFETY: the function was found by these types.
    unsafe { call_with(function, &arguments.map(|it| it.1)) }
}

/// Calls a function with a snapshot. `None` stands for null.
///
/// # Safety
///
/// The arguments must have the function's types.
pub unsafe fn call_with(function: Oid, arguments: &[pg_sys::Datum]) -> Option<pg_sys::Datum> {
    let call = pg::new_call(function, arguments.len());
    // SAFETY: the call has room for the arguments.
    unsafe {
        (*call).fncollation = pg_sys::DEFAULT_COLLATION_OID;
        for (index, value) in arguments.iter().enumerate() {
            (*(*call).args.as_mut_ptr().add(index)).value = *value;
        }
        let body = (*(*call).flinfo).fn_addr?;
        let result =
            pg::with_transaction_snapshot(|| pg_sys::ffi::pg_guard_ffi_boundary(|| body(call)));
        (!(*call).isnull).then_some(result)
    }
}
