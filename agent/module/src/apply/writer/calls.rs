//! The SQL functions through which late and waiting changes reach the writer.

use super::store::as_owner;
use super::{Outcome, Source, same_rows, write_change};
use crate::mesh::scope::Identity;
use crate::pg::{self, Call, Row};
use crate::rows::scan::{self, Access, find_and_lock};
use crate::rows::search::History;
use crate::rows::{RowText, Table, Values, decode_row, encode_row};
use pgrx::{pg_guard, pg_sys};

/// Writes the change that the first three arguments describe.
///
/// # Safety
///
/// They must be an OID and two `text[]`, or null.
unsafe fn write_arguments(call: Call, source: Source) -> Outcome {
    let (Some(oid), true) = (call.oid(0), pg::runs_as_superuser()) else {
        pgrx::error!("this function needs a table and a superuser");
    };
    // SAFETY: the caller passes these types.
    let rows = [1, 2].map(|index| call.get(index).map(|row| unsafe { decode_row(row) }));
    as_owner(oid, |table| {
        let [old, new] = rows.map(|row| Some(table.parse(&row?)));
        if !matches!(source, Source::Retried(_)) {
            new.iter().for_each(|new| table.check_domains(new));
        }
        write_change(table, source, old, new)
    })
}

/// `pgaa.apply_row_change(relation, old_row, new_row, committed_at)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn apply_row_change(call: Call) -> pg_sys::Datum {
    let source = Source::Retried(call.get(3).map_or(i64::MAX, |at| at.value() as i64));
    // SAFETY: the declaration has these arguments.
    matches!(unsafe { write_arguments(call, source) }, Outcome::Settled).into()
}

/// `pgaa.write_late_row(relation, old_row, new_row, not_after, is_last_try)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn write_late_row(call: Call) -> pg_sys::Datum {
    let source = match call.get(3).map(|at| at.value() as i64) {
        None => Source::Late {
            is_last_try: call.get(4).is_some_and(|it| it.value() != 0),
        },
        Some(i64::MAX) => Source::Decided,
        Some(not_after) => Source::Repeated(not_after),
    };
    // SAFETY: the declaration has these arguments.
    let rest = match unsafe { write_arguments(call, source) } {
        Outcome::Missing => None,
        Outcome::Moved(row) => Some(row),
        Outcome::Settled | Outcome::Replaced => Some(RowText::new()),
        Outcome::Collided(reason) => reason.raise(),
    };
    call.result(rest.map(|rest| encode_row(&rest)))
}

/// `pgaa.move_row(relation, place, new_values)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn move_row(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let relation =
        super::store::open_target((call.value(0).value() as u32).into(), c"a referring table");
    // SAFETY: the function is strict, and takes a tid and a text[]. The relation is a heap.
    let (table, tuple_id, values) = unsafe {
        let tuple_id = pgrx::itemptr::item_pointer_get_both(*call.value(1).cast_mut_ptr());
        (Table::new(&relation), tuple_id, decode_row(call.value(2)))
    };
    if let Some(local) = scan::lock_row(&table, tuple_id) {
        let owner = Identity::current().with_role(relation.class().relowner);
        owner.run(|| same_rows::move_row(&table, local, &table.parse_all(&values)));
    }
    pg_sys::Datum::null()
}

/// Locks the row that `find` chooses for the values of the second argument, in the table of the first, and prints it.
///
/// # Safety
///
/// The arguments must be an OID and a `text[]`.
unsafe fn lock_and_print_row(
    call: Call,
    find: impl for<'a> FnOnce(&Table<'a>, &Values<'_>) -> Option<Row<'a>>,
) -> Option<RowText> {
    pg::require_superuser();
    // SAFETY: the caller's promise.
    let wanted = unsafe { decode_row(call.get(1)?) };
    as_owner(call.oid(0)?, |table| {
        Some(table.print(find(table, &table.parse(&wanted))?))
    })
}

/// `pgaa.lock_row(relation, wanted)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn lock_row(call: Call) -> pg_sys::Datum {
    // SAFETY: the declaration has these arguments.
    let found = unsafe {
        lock_and_print_row(call, |table, wanted| match Access::by_key(table, wanted) {
            Some(key) => find_and_lock(table, || key.clone().find(table, |_| true)),
            None => History::default().find(table, wanted, |_| true),
        })
    };
    call.result(found.map(|row| encode_row(&row)))
}

/// `pgaa.has_row(relation, wanted)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn has_row(call: Call) -> pg_sys::Datum {
    // SAFETY: the declaration has these arguments.
    unsafe {
        lock_and_print_row(call, |table, wanted| {
            History::default().find(table, wanted, |_| true)
        })
    }
    .is_some()
    .into()
}
