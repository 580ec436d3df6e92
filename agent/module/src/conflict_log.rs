//! Logs a conflict in the format of `pglogical_report_conflict`, so that the agent reads both alike.

use crate::row::{Field, Row, Value, bytes};
use crate::rule::{Age, Verdict};
use crate::worker::{self, Action};
use pgrx::{PgSqlErrorCode, pg_sys};
use std::ffi::{CString, c_char, c_int};
use std::ptr::null;

/// pglogical cuts values of more than this many bytes.
const VALUE_MAX: usize = 40;
/// It keeps this many of them.
const CUT_AT: usize = 35;

// pgrx's own `ereport!` takes only UTF-8.
unsafe extern "C-unwind" {
    fn errstart(level: c_int, domain: *const c_char) -> bool;
    fn errcode(code: c_int) -> c_int;
    fn errmsg_internal(format: *const c_char, ...) -> c_int;
    fn errdetail_internal(format: *const c_char, ...) -> c_int;
    fn errfinish(file: *const c_char, line: c_int, function: *const c_char);
}

/// Logs the verdict on a change. A delete has no remote row, and repeats the local one for its key.
pub fn write(action: Action, verdict: Verdict, local: Row, age: Age, remote: Option<Row>) {
    let resolution = match verdict {
        Verdict::KeepLocal => "keep_local",
        Verdict::Apply | Verdict::ApplyAndLog => "apply_remote",
    };
    let message = [
        format!("CONFLICT: remote {} on relation ", action.word()).as_bytes(),
        &local.table_name(),
        b" (local index ",
        &local.index_name(),
        format!("). Resolution: {resolution}.").as_bytes(),
    ]
    .concat();
    log(message, detail(local, age, remote.unwrap_or(local)));
}

/// Logs that a change has found no row with its key.
pub fn write_missing(action: Action, remote: Row) {
    let message = [
        format!("CONFLICT: remote {} on relation ", action.word()).as_bytes(),
        &remote.table_name(),
        b" replica identity index ",
        &remote.index_name(),
        b" (tuple not found). Resolution: skip.",
    ]
    .concat();
    log(message, remote_detail(remote));
}

/// Logs how many routine updates this worker has applied to rows of one origin in a table.
pub fn write_routine(count: u64, row_origin: u16, table: &[u8]) {
    let origin = worker::remote_commit().origin;
    let head = format!(
        "routine updates: {count} from origin {origin} to rows of origin {row_origin} on relation "
    );
    log(
        [head.as_bytes(), table].concat(),
        b"They are no conflicts.".to_vec(),
    );
}

fn detail(local: Row, age: Age, remote: Row) -> Vec<u8> {
    let (origin, at) = match age {
        Age::Exact(commit) => (i32::from(commit.origin), timestamp(commit.at)),
        Age::NotAfter(_) | Age::Unknown => (-1, Vec::new()),
    };
    [
        b"existing local tuple {".as_slice(),
        &tuple(&local.fields()),
        format!("}} xid={},origin={origin},timestamp=", local.raw_xmin()).as_bytes(),
        &at,
        b"; ",
        &remote_detail(remote),
    ]
    .concat()
}

fn remote_detail(remote: Row) -> Vec<u8> {
    let commit = worker::remote_commit();
    // SAFETY: a copy of a variable of this process.
    let lsn = unsafe { pg_sys::replorigin_session_origin_lsn };
    [
        b"remote tuple {".as_slice(),
        &tuple(&remote.fields()),
        format!("}} in xact origin={},timestamp=", commit.origin).as_bytes(),
        &timestamp(commit.at),
        format!(",commit_lsn={:X}/{:X}", lsn >> 32, lsn as u32).as_bytes(),
    ]
    .concat()
}

fn tuple(fields: &[Field]) -> Vec<u8> {
    let one = |field: &Field| {
        let value: &[u8] = match &field.value {
            Value::Null => b"(null)",
            Value::External => b"(unchanged-toast-datum)",
            Value::Text(text) if text.len() > VALUE_MAX => &[&text[..CUT_AT], b"..."].concat(),
            Value::Text(text) => text,
        };
        [field.name.as_slice(), b"[", &field.type_name, b"]:", value].concat()
    };
    fields.iter().map(one).collect::<Vec<_>>().join(&b' ')
}

fn timestamp(at: i64) -> Vec<u8> {
    // SAFETY: the result is a static buffer, which is copied at once.
    unsafe { bytes(pg_sys::timestamptz_to_str(at)) }
}

fn log(message: Vec<u8>, detail: Vec<u8>) {
    // All parts come from C strings, so none contains a zero.
    let [message, detail] = [message, detail].map(|text| CString::new(text).unwrap_or_default());
    // SAFETY: the expansion of ereport(). The closure owns nothing that an error would have to drop.
    unsafe {
        pg_sys::ffi::pg_guard_ffi_boundary(|| {
            if errstart(pg_sys::LOG as c_int, null()) {
                errcode(PgSqlErrorCode::ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION as c_int);
                errmsg_internal(c"%s".as_ptr(), message.as_ptr());
                errdetail_internal(c"%s".as_ptr(), detail.as_ptr());
                errfinish(
                    c"conflict_log.rs".as_ptr(),
                    line!() as c_int,
                    c"log".as_ptr(),
                );
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_printed_and_cut_as_by_pglogical() {
        let text = |length| Value::Text(vec![b'x'; length]);
        let fields = [Value::Null, Value::External, text(40), text(41)].map(|value| Field {
            name: b"v".to_vec(),
            type_name: b"text".to_vec(),
            value,
        });
        let expected = format!(
            "v[text]:(null) v[text]:(unchanged-toast-datum) v[text]:{} v[text]:{}...",
            "x".repeat(40),
            "x".repeat(35)
        );
        assert_eq!(tuple(&fields), expected.as_bytes());
    }
}
