//! Rows of `pgaa.row_change`. A table's row travels as a `text[]`: the name of each column, then its value.

use crate::worker;
use pgrx::pg_sys;
use std::ffi::{CStr, CString, c_char};
use std::ptr::null_mut;

/// Names and values, in the database's encoding.
pub type RowText = Vec<(CString, Option<CString>)>;

/// `frees_key`, `relation`, `old_row`, `new_row`
pub type Message = [Option<pg_sys::Datum>; 4];

/// A little less than `TOAST_TUPLE_THRESHOLD`.
const INLINE_BYTES_MAX: u32 = 2000;

const ALIGNMENT: c_char = pg_sys::TYPALIGN_INT as c_char;

pub fn text(value: &CStr) -> pg_sys::Datum {
    // SAFETY: copies a terminated string.
    unsafe { pg_sys::cstring_to_text(value.as_ptr()).into() }
}

pub fn encode(row: &RowText) -> pg_sys::Datum {
    let elements = row
        .iter()
        .flat_map(|(name, value)| [Some(text(name)), value.as_deref().map(text)]);
    let (mut values, mut nulls) = split(elements);
    let mut length = values.len() as i32;
    // SAFETY: both vectors have this length, and the values are texts.
    unsafe {
        pg_sys::construct_md_array(
            values.as_mut_ptr(),
            nulls.as_mut_ptr(),
            1,
            &mut length,
            &mut 1,
            pg_sys::TEXTOID,
            -1,
            false,
            ALIGNMENT,
        )
        .into()
    }
}

/// # Safety
///
/// `array` must be a `text[]`.
pub unsafe fn decode(array: pg_sys::Datum) -> RowText {
    let (mut values, mut nulls, mut length) = (null_mut(), null_mut(), 0);
    // SAFETY: PostgreSQL returns `length` elements, and only those that are not null are read.
    unsafe {
        let array = pg_sys::pg_detoast_datum(array.cast_mut_ptr()).cast();
        pg_sys::deconstruct_array(
            array,
            pg_sys::TEXTOID,
            -1,
            false,
            ALIGNMENT,
            &mut values,
            &mut nulls,
            &mut length,
        );
        let element = |place: usize| {
            (!*nulls.add(place)).then(|| {
                CStr::from_ptr(pg_sys::text_to_cstring((*values.add(place)).cast_mut_ptr()))
                    .to_owned()
            })
        };
        (0..length as usize / 2)
            .map(|pair| (element(2 * pair).unwrap_or_default(), element(2 * pair + 1)))
            .collect()
    }
}

/// Writes a message into the WAL. Only its insert is replicated, so it is deleted at once.
///
/// # Safety
///
/// The values must have the types of their columns.
pub unsafe fn emit(message: Message) {
    let (mut values, mut nulls) = split(message.into_iter());
    // SAFETY: the table is checked to have these columns, and has no index.
    unsafe {
        let oid = pg_sys::get_relname_relid(c"row_change".as_ptr(), worker::own_schema());
        let table = pg_sys::table_open(oid, pg_sys::RowExclusiveLock as i32);
        if (*(*table).rd_att).natts as usize != message.len() {
            pgrx::error!("pgaa.row_change has unknown columns");
        }
        let tuple =
            pg_sys::heap_form_tuple((*table).rd_att, values.as_mut_ptr(), nulls.as_mut_ptr());
        // PostgreSQL keeps each pair of the commands that insert and delete a row in memory. So all messages have the same.
        pg_sys::heap_insert(table, tuple, 0, 0, null_mut());
        if (*tuple).t_len > INLINE_BYTES_MAX {
            // Its values may be in the TOAST table, where a command doesn't see its own insert.
            pg_sys::CommandCounterIncrement();
        }
        let (place, mut failure) = (&raw mut (*tuple).t_self, pg_sys::TM_FailureData::default());
        pg_sys::heap_delete(table, place, 1, null_mut(), true, &mut failure, false);
        pg_sys::table_close(table, pg_sys::NoLock as i32);
    }
}

/// Values and null flags, as PostgreSQL takes them.
pub fn split(
    values: impl Iterator<Item = Option<pg_sys::Datum>>,
) -> (Vec<pg_sys::Datum>, Vec<bool>) {
    values
        .map(|value| (value.unwrap_or(0.into()), value.is_none()))
        .unzip()
}
