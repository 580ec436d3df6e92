//! Finds functions of the schema `pgaa`.

use crate::worker;
use pgrx::pg_sys::{self, Oid};
use std::ffi::{CStr, c_int};

/// Raises an error if there is none with these argument types.
pub fn own_function(name: &CStr, arguments: &[Oid]) -> Oid {
    find_own_function(name, arguments)
        .unwrap_or_else(|| pgrx::error!("pgaa.{} does not exist", name.to_string_lossy()))
}

/// Needs no right on the schema. In another database any role can create a schema with our name, so the function must
/// belong to a superuser.
pub fn find_own_function(name: &CStr, arguments: &[Oid]) -> Option<Oid> {
    // SAFETY: a catalog lookup, which only reads its keys. The entry is read before it is released.
    unsafe {
        let entry = pg_sys::SearchSysCache3(
            pg_sys::SysCacheIdentifier::PROCNAMEARGSNSP as c_int,
            name.as_ptr().into(),
            pg_sys::buildoidvector(arguments.as_ptr(), arguments.len() as c_int).into(),
            worker::own_schema().into(),
        );
        if entry.is_null() {
            return None;
        }
        let row = &*pg_sys::GETSTRUCT(entry).cast::<pg_sys::FormData_pg_proc>();
        let (function, owner) = (row.oid, row.proowner);
        pg_sys::ReleaseSysCache(entry);
        pg_sys::superuser_arg(owner).then_some(function)
    }
}

/// Calls a function without arguments, if the database has it. Needs a transaction.
pub fn call_own_function(name: &CStr) {
    if let Some(function) = find_own_function(name, &[]) {
        // SAFETY: the function takes no argument.
        unsafe { call_with(function, &[]) };
    }
}

/// Calls a function with a snapshot. `None` stands for null.
///
/// # Safety
///
/// The arguments must have the function's types.
pub unsafe fn call_with(function: Oid, arguments: &[pg_sys::Datum]) -> Option<pg_sys::Datum> {
    let size = size_of::<pg_sys::FunctionCallInfoBaseData>()
        + arguments.len() * size_of::<pg_sys::NullableDatum>();
    // SAFETY: the call has room for the arguments. After an error the rollback removes the snapshot.
    unsafe {
        let call: pg_sys::FunctionCallInfo = pg_sys::palloc0(size).cast();
        (*call).flinfo = pg_sys::palloc0(size_of::<pg_sys::FmgrInfo>()).cast();
        pg_sys::fmgr_info(function, (*call).flinfo);
        (*call).fncollation = pg_sys::DEFAULT_COLLATION_OID;
        (*call).nargs = arguments.len() as i16;
        for (place, value) in arguments.iter().enumerate() {
            (*(*call).args.as_mut_ptr().add(place)).value = *value;
        }
        let body = (*(*call).flinfo).fn_addr?;
        pg_sys::PushActiveSnapshot(pg_sys::GetTransactionSnapshot());
        let result = pg_sys::ffi::pg_guard_ffi_boundary(|| body(call));
        pg_sys::PopActiveSnapshot();
        (!(*call).isnull).then_some(result)
    }
}
