//! Writes JSON in the database's encoding, which need not be UTF-8. Raises no error, so a log hook may use it.

use pgrx::pg_sys;
use std::ffi::{c_char, c_int};

/// PostgreSQL's times begin in 2000, the agent's in 1970.
pub const EPOCH_US: i64 = 946_684_800_000_000;

unsafe extern "C" {
    fn GetDatabaseEncoding() -> c_int;
    fn pg_encoding_verifymbstr(encoding: c_int, text: *const c_char, length: c_int) -> c_int;
}

/// A home's commits write several arrays and objects for each row. Most are smaller than this.
const USUAL_BYTES: usize = 256;

pub type Json = Vec<u8>;

pub fn null() -> Json {
    b"null".to_vec()
}

/// A number or a boolean.
pub fn plain(value: impl ToString) -> Json {
    value.to_string().into_bytes()
}

/// Microseconds since 1970.
pub fn time(at: pg_sys::TimestampTz) -> Json {
    plain(at.saturating_add(EPOCH_US))
}

pub fn lsn(lsn: u64) -> Json {
    text(format!("{:X}/{:X}", lsn >> 32, lsn as u32))
}

/// Leaves out the bytes of characters that were cut. No server encoding has ASCII bytes within a character.
pub fn text(text: impl AsRef<[u8]>) -> Json {
    let mut json = Vec::with_capacity(text.as_ref().len() + 2);
    push_text(&mut json, text.as_ref());
    json
}

fn push_text(json: &mut Json, mut rest: &[u8]) {
    json.push(b'"');
    while !rest.is_empty() {
        // SAFETY: the function reads so many bytes, and returns how many are valid.
        let valid = unsafe {
            pg_encoding_verifymbstr(GetDatabaseEncoding(), rest.as_ptr().cast(), rest.len() as _)
        } as usize;
        for byte in &rest[..valid] {
            match byte {
                b'"' | b'\\' => json.extend([b'\\', *byte]),
                ..b' ' => json.extend(format!("\\u{byte:04x}").bytes()),
                _ => json.push(*byte),
            }
        }
        rest = rest.get(valid + 1..).unwrap_or_default();
    }
    json.push(b'"');
}

pub fn array(items: impl IntoIterator<Item = Json>) -> Json {
    enclose(*b"[]", items, |json, item| json.extend(item))
}

pub fn object<N: AsRef<[u8]>>(fields: impl IntoIterator<Item = (N, Json)>) -> Json {
    enclose(*b"{}", fields, |json, (name, value)| {
        push_text(json, name.as_ref());
        json.push(b':');
        json.extend(value);
    })
}

fn enclose<T>(
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    push: impl Fn(&mut Json, T),
) -> Json {
    let mut json = Vec::with_capacity(USUAL_BYTES);
    json.push(open);
    for (place, item) in items.into_iter().enumerate() {
        json.extend((place > 0).then_some(b','));
        push(&mut json, item);
    }
    json.push(close);
    json
}

/// As a value of the type `text`.
pub fn datum(json: &[u8]) -> pg_sys::Datum {
    // SAFETY: PostgreSQL copies the bytes.
    unsafe { pg_sys::cstring_to_text_with_len(json.as_ptr().cast(), json.len() as c_int).into() }
}
