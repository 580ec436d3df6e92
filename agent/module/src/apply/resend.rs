//! The SQL functions that send a contested row to a consumer again: see `docs/design/feeds.md`.

use super::writer::store::as_owner;
use crate::mesh::resent_row::{self, Kind, PREFIX};
use crate::mesh::wal_message::log_transactional;
use crate::pg::{self, Call};
use crate::rows::scan::{Access, find_and_lock};
use crate::rows::{Table, Values, shape};
use pgrx::{IntoDatum, pg_guard, pg_sys};

/// Calls `work` with the table and the key that the first two arguments name. `None` if the table's key has changed meanwhile.
fn with_key<T>(call: Call, work: impl FnOnce(&Table, &Values, &[i16]) -> Option<T>) -> Option<T> {
    pg::require_superuser();
    let texts = call.texts(1);
    as_owner(call.oid(0)?, |table| {
        let numbers = shape::key_numbers(table.relation);
        (numbers.len() == texts.len()).then_some(())?;
        let parse = |(number, text): (&i16, &Option<_>)| {
            let column = table.columns().find(|it| it.number == *number)?;
            Some((column, Some(column.parse(Option::as_deref(text)?))))
        };
        let key: Option<Values> = numbers.iter().zip(&texts).map(parse).collect();
        work(table, &key?, &numbers)
    })
}

/// `pgaa.hash_key(relation, key)`
#[pg_guard]
pub extern "C-unwind" fn hash_key(call: Call) -> pg_sys::Datum {
    let hash = with_key(call, |table, key, numbers| {
        let row = table.form(key, None);
        Some(resent_row::hash_key(numbers, |_| row))
    });
    call.result(hash.map(Into::into))
}

/// `pgaa.withholding_message(relation, key)`
#[pg_guard]
pub extern "C-unwind" fn withholding_message(call: Call) -> pg_sys::Datum {
    let message = with_key(call, |table, key, numbers| {
        Some(resent_row::encode(
            0,
            Kind::Withhold,
            (table.form(key, None), numbers),
            None,
        ))
    });
    call.result(message.into_datum())
}

/// `pgaa.resend_row(relation, key, stream, step)`. The row's lock keeps the message in its place among the
/// row's changes.
#[pg_guard]
pub extern "C-unwind" fn resend_row(call: Call) -> pg_sys::Datum {
    let (stream, step) = (call.value(2).value() as u64, call.text(3).to_bytes());
    let is_sent = with_key(call, |table, key, numbers| {
        let access = Access::by_key(table, key)?;
        let find = || find_and_lock(table, || access.clone().find(table, |_| true));
        let found = (step != b"withhold").then(find).flatten();
        let kind = match (found, step) {
            (Some(_), b"update") => Kind::Update,
            (Some(_), _) => Kind::Replace,
            (None, b"withhold") => Kind::Withhold,
            (None, b"restore") if access.dirty_versions(table).is_empty() => return Some(true),
            (None, _) => Kind::Delete,
        };
        let key = (table.form(key, None), numbers);
        log_transactional(PREFIX, resent_row::encode(stream, kind, key, found));
        Some(found.is_some())
    });
    is_sent.unwrap_or(true).into()
}
