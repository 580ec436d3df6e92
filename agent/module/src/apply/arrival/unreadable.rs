//! Records a row that the provider could not send: see `crate::mesh::unreadable`.

use crate::mesh::own_function::{call_with, own_function};
use crate::mesh::wire::UNREADABLE;
use crate::mesh::{anomalies, worker};
use crate::pg::scratch::Scratch;
use crate::pg::text_datum;
use pgrx::pg_sys::{TEXTOID, TIMESTAMPTZOID};
use std::ffi::CStr;

/// Returns whether the message was such a report.
pub fn consume_report(message: &[u8]) -> bool {
    let Some((table, reason)) = message.strip_prefix(UNREADABLE).and_then(parse_report) else {
        return false;
    };
    anomalies::count_one();
    // SAFETY: a mark has begun the transaction. The arguments have these types, and the function returns nothing.
    unsafe {
        Scratch::new(c"pgaa unreadable row").run(|| {
            let function =
                own_function(c"note_unreadable_row", &[TEXTOID, TEXTOID, TIMESTAMPTZOID]);
            let at = worker::remote_commit().at;
            call_with(
                function,
                &[text_datum(table), text_datum(reason), at.into()],
            );
        });
    }
    true
}

fn parse_report(texts: &[u8]) -> Option<(&CStr, &CStr)> {
    let table = CStr::from_bytes_until_nul(texts).ok()?;
    let reason = CStr::from_bytes_until_nul(&texts[table.count_bytes() + 1..]).ok()?;
    Some((table, reason))
}
