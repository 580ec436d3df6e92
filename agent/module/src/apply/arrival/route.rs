//! Finds the table of a change. One that was written without a change of its table goes to `pgaa.carry_row()` instead: see
//! `docs/design/late-rows.md`.

use super::late_commit;
use crate::apply::transaction::{self, Change};
use crate::apply::{conflicts, guard};
use crate::mesh::own_function::{call_with, find_own_function, own_function};
use crate::mesh::{schema_version, worker};
use crate::pg::{self, Call, text_datum};
use crate::rows::{decode_row, encode_row};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, INT8OID, Oid, TEXTARRAYOID, TEXTOID, TIMESTAMPTZOID};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::rc::Rc;

/// The result of `pgaa.late_route()`.
#[derive(Clone)]
struct Route {
    /// The table that takes the rows now.
    target: CString,
    /// `None` if they aren't late.
    steps: Option<Rc<CStr>>,
}

#[derive(Default)]
struct Stream {
    /// Empty if the provider's module is too old.
    provider_version: CString,
    own_version: String,
    /// The count of invalidations when that was read.
    read_at: Option<u64>,
    /// The routes, by the provider's name of the table, for these two versions.
    routes: BTreeMap<CString, Route>,
}

// No call into PostgreSQL is made while it is borrowed.
thread_local! {
    static STREAM: RefCell<Stream> = RefCell::default();
}

/// The rows that follow were written with this schema version.
pub fn set_provider_version(version: &[u8]) {
    STREAM.with_borrow_mut(|stream| {
        stream.provider_version = CString::new(version).unwrap_or_default();
        stream.read_at = None;
        stream.routes.clear();
    });
    transaction::with_current(|current| current.direct.clear());
}

/// Applies a change of a user's table, or saves it if its commit is late.
pub fn receive_change(mut change: Change) {
    let known = transaction::with_current(|current| {
        current.step = Some(change.step());
        current.direct.get(&change.table).copied()
    });
    change.oid = match known {
        Some(oid) => oid,
        None if late_commit::is_late() => {
            let version = STREAM.with_borrow(|stream| stream.provider_version.clone());
            return late_commit::save_change(&version, change);
        }
        None => match route_table(&change.table) {
            (Some(steps), _) => return convert_late_row(&steps, change),
            (None, oid) => transaction::with_current(|current| {
                *current.direct.entry(change.table.clone()).or_insert(oid)
            }),
        },
    };
    guard::write_batched(change);
}

/// Stores a commit's entry of `pgaa.undo_log`, also if that commit is late.
pub fn receive_undo_log(mut change: Change) {
    change.oid = lock_target(&change.table);
    guard::write_batched(change);
}

fn convert_late_row(steps: &CStr, change: Change) {
    guard::flush_batch(false);
    let index = transaction::with_current(|current| {
        current.step = Some(change.step());
        let count = current.carried.entry(change.table.clone()).or_default();
        *count += 1;
        *count
    });
    let types = [TEXTOID, TEXTARRAYOID, TEXTARRAYOID, TIMESTAMPTZOID, INT8OID];
    let arguments = [
        text_datum(steps),
        encode_row(&change.old.unwrap_or_default()),
        encode_row(&change.new.unwrap_or_default()),
        worker::remote_commit().at.into(),
        index.into(),
    ];
    // SAFETY: the arguments have these types.
    unsafe { call_with(own_function(c"carry_row", &types), &arguments) };
    conflicts::store_if_many();
}

/// `pgaa.route_in_stream(name)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn route_in_stream(call: Call) -> pg_sys::Datum {
    // SAFETY: the function is strict, and takes a text.
    let name = unsafe { pg::c_string(call.value(0)) };
    call.result(route_table(name).0.map(|steps| text_datum(&steps)))
}

/// `pgaa.hold_truncate(name)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn hold_truncate(call: Call) -> pg_sys::Datum {
    // SAFETY: the function is strict, and takes a text.
    let name = unsafe { pg::c_string(call.value(0)) };
    let is_late = late_commit::is_late();
    if is_late {
        receive_change(Change {
            table: name.into(),
            oid: pg_sys::InvalidOid,
            is_message: false,
            old: None,
            new: None,
        });
    }
    is_late.into()
}

/// Locks the target, and returns the steps of late rows and the target's OID. The worker may wait for a schema change then, which
/// gives the rows another route.
fn route_table(table: &CStr) -> (Option<Rc<CStr>>, Oid) {
    let direct = || Route {
        target: table.to_owned(),
        steps: None,
    };
    if STREAM.with_borrow(|stream| stream.provider_version.is_empty()) {
        return (None, lock_target(table));
    }
    refresh_version();
    loop {
        let known = STREAM.with_borrow(|stream| {
            let is_same = stream.provider_version.as_bytes() == stream.own_version.as_bytes();
            is_same
                .then(direct)
                .or_else(|| stream.routes.get(table).cloned())
        });
        let route = known.unwrap_or_else(|| {
            let found = look_up(table).unwrap_or_else(direct);
            STREAM.with_borrow_mut(|stream| stream.routes.insert(table.to_owned(), found.clone()));
            found
        });
        let oid = lock_target(&route.target);
        if !refresh_version() {
            return (route.steps, oid);
        }
    }
}

/// Returns whether this node's version has changed.
fn refresh_version() -> bool {
    let now = schema_version::invalidation_count();
    if STREAM.with_borrow_mut(|stream| stream.read_at.replace(now)) == Some(now) {
        return false;
    }
    let version = schema_version::current_version();
    STREAM.with_borrow_mut(|stream| {
        let has_changed = stream.own_version != version;
        stream.routes.retain(|_, _| !has_changed);
        stream.own_version = version;
        has_changed
    })
}

fn look_up(table: &CStr) -> Option<Route> {
    let function = find_own_function(c"late_route", &[TEXTOID, TEXTOID])?;
    let version = STREAM.with_borrow(|stream| stream.provider_version.clone());
    // SAFETY: the function takes two texts, and returns a text[].
    let (target, steps) = unsafe {
        decode_row(call_with(
            function,
            &[text_datum(table), text_datum(&version)],
        )?)
    }
    .pop()?;
    Some(Route {
        target,
        steps: steps.map(Rc::from),
    })
}

/// Returns the invalid OID if no relation has this name.
pub(super) fn lock_target(table: &CStr) -> Oid {
    let flags = pg_sys::RVROption::RVR_MISSING_OK;
    // SAFETY: the name is a text.
    unsafe { pg::lock_named(text_datum(table), pg_sys::RowExclusiveLock, flags) }
}
