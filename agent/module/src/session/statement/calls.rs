//! The functions of `functions/statement/module.sql`.

use super::facts::Facts;
use super::{parser, session, stack};
use crate::pg::{self, Call};
use pgrx::pg_sys::{self, Datum};
use pgrx::{IntoDatum, pg_guard};
use std::ffi::{CString, c_int};

#[pg_guard]
pub extern "C-unwind" fn statement_depth(_call: Call) -> Datum {
    stack::nesting_depth().into()
}

#[pg_guard]
pub extern "C-unwind" fn statement_is_no_op(_call: Call) -> Datum {
    stack::is_no_op().into()
}

/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn lock_changed_tables(call: Call) -> Datum {
    pg::require_superuser();
    // SAFETY: the function is strict, and takes a text.
    stack::lock_tables(unsafe { pg::c_string(call.value(0)) });
    Datum::null()
}

#[pg_guard]
pub extern "C-unwind" fn close_statement(_call: Call) -> Datum {
    pg::require_superuser();
    stack::close_innermost();
    Datum::null()
}

#[pg_guard]
pub extern "C-unwind" fn statement_facts(_call: Call) -> Datum {
    jsonb_datum(
        stack::innermost_statement()
            .map_or_else(|| b"{}".to_vec(), |captured| captured.facts.clone()),
    )
}

/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn statement_text(call: Call) -> Datum {
    // SAFETY: the argument is null or a text[].
    let replacements = unsafe { pg::text_array_elements(call.get(0)) };
    let rendered =
        stack::innermost_statement().and_then(|own| Some(own.text.as_ref()?.render(&replacements)));
    // Text is stored as bytea is.
    call.result(rendered.into_datum())
}

#[pg_guard]
pub extern "C-unwind" fn statement_settings(call: Call) -> Datum {
    let mut entries = Vec::new();
    if let Some(captured) = stack::innermost_statement() {
        entries.extend_from_slice(&captured.settings.basic);
        if call.value(0).value() != 0 {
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

/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn describe_statement(call: Call) -> Datum {
    // SAFETY: the function is strict, and takes a text.
    let text = unsafe { pg::c_string(call.value(0)) };
    let standard_strings = call.value(1).value() != 0;
    let statements = parser::parse_statements(text, standard_strings);
    jsonb_datum(Facts::of(&statements, &parser::scan_tokens(text, standard_strings)).to_json())
}

/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn adopt_settings(call: Call) -> Datum {
    pg::require_superuser();
    // SAFETY: the function is strict, and takes a name and a text[].
    unsafe {
        let role = pg_sys::get_role_oid(call.value(0).cast_mut_ptr(), false);
        for entry in pg::text_array_elements(call.get(1)).into_iter().flatten() {
            session::adopt_setting(&entry, role);
        }
    }
    Datum::null()
}

fn jsonb_datum(json: Vec<u8>) -> Datum {
    let json = CString::new(json).unwrap_or_default();
    // SAFETY: jsonb_in() takes a C string, and copies it.
    let value = unsafe {
        pgrx::direct_function_call_as_datum(pg_sys::jsonb_in, &[Some(json.as_ptr().into())])
    };
    value.unwrap_or_else(|| pgrx::error!("the facts of a statement are no JSON"))
}
