//! The functions of `functions/statement/module.sql`.

use super::facts::Facts;
use super::{parser, session, stack};
use pgrx::pg_sys::{self, Datum, FunctionCallInfo};
use pgrx::{Array, FromDatum, IntoDatum, pg_guard};
use std::ffi::{CStr, CString, c_int};

#[pg_guard]
pub extern "C-unwind" fn statement_depth(_call: FunctionCallInfo) -> Datum {
    stack::depth().into()
}

#[pg_guard]
pub extern "C-unwind" fn close_statement(_call: FunctionCallInfo) -> Datum {
    require_superuser();
    stack::close();
    Datum::null()
}

#[pg_guard]
pub extern "C-unwind" fn statement_facts(_call: FunctionCallInfo) -> Datum {
    jsonb(stack::captured().map_or_else(|| b"{}".to_vec(), |captured| captured.facts.clone()))
}

#[pg_guard]
pub unsafe extern "C-unwind" fn statement_text(call: FunctionCallInfo) -> Datum {
    // SAFETY: the argument is null or a text[].
    let replacements = unsafe { texts(call, 0) };
    let rendered = stack::captured().and_then(|own| Some(own.text.as_ref()?.render(&replacements)));
    // SAFETY: the call is in progress. Text is stored as bytea is.
    unsafe {
        rendered
            .into_datum()
            .unwrap_or_else(|| pgrx::pg_return_null(call))
    }
}

#[pg_guard]
pub unsafe extern "C-unwind" fn statement_settings(call: FunctionCallInfo) -> Datum {
    let mut entries = Vec::new();
    if let Some(captured) = stack::captured() {
        entries.extend_from_slice(&captured.settings.basic);
        // SAFETY: the function is strict, and takes a boolean.
        if unsafe { pgrx::pg_getarg_datum_raw(call, 0).value() != 0 } {
            entries.extend_from_slice(&captured.settings.evaluating);
            if stack::has_read_settings() {
                entries.extend_from_slice(&captured.settings.custom);
            }
        }
    }
    let mut values: Vec<Datum> = entries.into_iter().filter_map(Vec::into_datum).collect();
    let (count, alignment) = (values.len() as c_int, pg_sys::TYPALIGN_INT as _);
    // SAFETY: text is stored as bytea is, and these are its properties.
    unsafe {
        pg_sys::construct_array(
            values.as_mut_ptr(),
            count,
            pg_sys::TEXTOID,
            -1,
            false,
            alignment,
        )
        .into()
    }
}

#[pg_guard]
pub unsafe extern "C-unwind" fn describe(call: FunctionCallInfo) -> Datum {
    // SAFETY: the function is strict, and takes a text and a boolean. The trees live until the call ends.
    unsafe {
        let text = pgrx::pg_getarg_datum_raw(call, 0);
        let text = CStr::from_ptr(pg_sys::text_to_cstring(text.cast_mut_ptr()));
        let standard_strings = pgrx::pg_getarg_datum_raw(call, 1).value() != 0;
        let statements = parser::parse(text, standard_strings);
        jsonb(Facts::of(&statements, &parser::scan(text, standard_strings)).to_json())
    }
}

#[pg_guard]
pub unsafe extern "C-unwind" fn adopt_settings(call: FunctionCallInfo) -> Datum {
    require_superuser();
    // SAFETY: the function is strict, and takes a name and a text[].
    unsafe {
        let role = pg_sys::get_role_oid(pgrx::pg_getarg_datum_raw(call, 0).cast_mut_ptr(), false);
        for entry in texts(call, 1).into_iter().flatten() {
            session::adopt(&entry, role);
        }
    }
    Datum::null()
}

fn require_superuser() {
    // SAFETY: a catalog lookup.
    if !unsafe { pg_sys::superuser() } {
        pgrx::error!("this function needs a superuser");
    }
}

/// The elements of an argument of type `text[]`, in the database's encoding.
unsafe fn texts(call: FunctionCallInfo, argument: usize) -> Vec<Option<Vec<u8>>> {
    // SAFETY: text is stored as bytea is.
    let array = unsafe {
        pgrx::pg_getarg_datum(call, argument)
            .and_then(|array| Array::<&[u8]>::from_datum(array, false))
    };
    array.map_or_else(Vec::new, |array| {
        array.iter().map(|text| text.map(<[u8]>::to_vec)).collect()
    })
}

fn jsonb(json: Vec<u8>) -> Datum {
    let json = CString::new(json).unwrap_or_default();
    // SAFETY: jsonb_in() takes a C string, and copies it.
    let value = unsafe {
        pgrx::direct_function_call_as_datum(pg_sys::jsonb_in, &[Some(json.as_ptr().into())])
    };
    value.unwrap_or_else(|| pgrx::error!("the facts of a statement are no JSON"))
}
