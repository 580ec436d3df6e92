//! Small safe types around PostgreSQL's pointers. They know nothing of the mesh.
//!
//! A type that owns a resource releases it when it is dropped, except while an error unwinds: then the rollback does.
//! A frame that an error may jump over must not hold such a value. Catalog lookups need a transaction.

pub mod background_worker;
mod call;
mod callbacks;
mod catalog;
pub mod client;
pub mod decoder;
pub mod disk;
mod executor;
pub mod generated;
pub mod identities;
pub mod index;
pub mod layout;
pub mod libpq;
pub mod lock_queue;
pub mod lock_rows;
pub mod lock_table;
pub mod lock_waits;
pub mod memory;
pub mod notifications;
pub mod pages;
pub mod parameters;
pub mod patch;
pub mod planner;
pub mod processes;
pub mod random_uuids;
mod relation;
pub mod reloads;
pub mod reorder;
mod row;
pub mod scratch;
pub mod sequence;
mod session;
pub mod shared_memory;
pub mod slots;
pub mod sockets;
pub mod stalls;
mod subtransaction;
pub mod timer;
pub mod tree;
mod variables;
pub mod version;
pub mod wal;
pub mod wal_reader;
pub mod walsender;

pub use call::{Call, RowTrigger, new_call};
pub use callbacks::*;
pub use catalog::*;
pub use executor::Executor;
pub use relation::{OpenRelation, Relation};
pub use row::{Row, RowLock, Scan, lock_row};
pub use session::*;
pub use subtransaction::*;
pub use variables::*;

use pgrx::{Array, FromDatum, pg_sys};
use std::ffi::{CStr, c_char};

/// # Safety
///
/// `text` must be null, or terminated and outlive the result.
pub unsafe fn optional_str<'a>(text: *const c_char) -> Option<&'a CStr> {
    // SAFETY: the caller's promise.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) })
}

/// A copy of a string, in the database's encoding. Empty for a null pointer.
///
/// # Safety
///
/// `text` must be null or terminated.
pub unsafe fn copy_bytes(text: *const c_char) -> Vec<u8> {
    // SAFETY: the caller's promise.
    unsafe { optional_str(text) }
        .unwrap_or_default()
        .to_bytes()
        .to_vec()
}

/// A copy of a value in the current memory context.
///
/// # Safety
///
/// The value must be a `text`, and the memory context must outlive the result.
pub unsafe fn c_string<'a>(text: pg_sys::Datum) -> &'a CStr {
    // SAFETY: the caller's promise.
    unsafe { CStr::from_ptr(pg_sys::text_to_cstring(text.cast_mut_ptr())) }
}

/// A value of the type `text`, in the current memory context.
pub fn text_datum(value: &CStr) -> pg_sys::Datum {
    // SAFETY: copies a terminated string.
    unsafe { pg_sys::cstring_to_text(value.as_ptr()).into() }
}

/// Copies the elements of an array, in the database's encoding. A null array has none.
///
/// # Safety
///
/// The value must be a `text[]`.
pub unsafe fn text_array_elements(array: Option<pg_sys::Datum>) -> Vec<Option<Vec<u8>>> {
    // SAFETY: text is stored as bytea is.
    let array = array.and_then(|array| unsafe { Array::<&[u8]>::from_datum(array, false) });
    let elements = array.iter().flat_map(|array| array.iter());
    elements.map(|text| text.map(<[u8]>::to_vec)).collect()
}

/// # Safety
///
/// The list must be null or outlive the result.
pub unsafe fn list_cells<'a>(list: *const pg_sys::List) -> &'a [pg_sys::ListCell] {
    // SAFETY: a list has `length` cells.
    unsafe {
        list.as_ref().map_or(&[], |it| {
            std::slice::from_raw_parts(it.elements, it.length as usize)
        })
    }
}

/// # Safety
///
/// The list must be null, or hold OIDs and outlive the result.
pub unsafe fn list_oids(list: *const pg_sys::List) -> impl Iterator<Item = pg_sys::Oid> {
    // SAFETY: the caller's promise.
    unsafe { list_cells(list).iter().map(|cell| cell.oid_value) }
}
