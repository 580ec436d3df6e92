//! Takes rows out of the stream that were written without a change of their table, and hands them to `pgaa.carry_row()`: see
//! `docs/design/late-rows.md`.

use super::late_commit;
use super::protocol::{Reader, RemoteTable, RowChange};
use crate::apply::conflicts;
use crate::mesh::own_function::{call_with, find_own_function, own_function};
use crate::mesh::wire::SCHEMA_VERSION;
use crate::mesh::{schema_version, worker};
use crate::pg::scratch::Scratch;
use crate::pg::{self, Call, text};
use crate::rows::{decode, encode};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, INT8OID, TEXTARRAYOID, TEXTOID, TIMESTAMPTZOID};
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
    tables: BTreeMap<usize, Rc<RemoteTable>>,
    /// Empty if the provider's module is too old.
    provider_version: CString,
    own_version: String,
    /// The count of invalidations when that was read.
    read_at: Option<u64>,
    /// By the provider's name of the table, for these two versions.
    routes: BTreeMap<CString, Route>,
    /// The last table of this transaction, if its rows aren't late. It is locked, so that holds until the commit.
    current_table: Option<usize>,
    /// How many late rows of each table this transaction has had.
    carried: BTreeMap<CString, i64>,
}

// No call into PostgreSQL is made while it is borrowed.
thread_local! {
    static STREAM: RefCell<Stream> = RefCell::default();
}

/// Returns whether one of pglogical's messages was a late row, and is applied.
pub fn take(message: &[u8]) -> bool {
    let mut reader = Reader(message);
    let Some((kind, number)) = reader.header() else {
        return false;
    };
    let table = STREAM.with_borrow_mut(|stream| {
        match (kind, message.strip_prefix(SCHEMA_VERSION)) {
            (_, Some(version)) => {
                stream.provider_version = CString::new(version).unwrap_or_default();
                stream.read_at = None;
                stream.routes.clear();
            }
            (b'R', None) => stream
                .tables
                .extend(reader.table().map(|it| (number, it.into()))),
            (b'I' | b'U' | b'D', None) if stream.current_table == Some(number) => return None,
            (b'I' | b'U' | b'D', None) => return stream.tables.get(&number).cloned(),
            _ => stream.carried.clear(),
        }
        stream.current_table = None;
        None
    });
    if table
        .as_ref()
        .is_some_and(|it| (&*it.schema, &*it.name) == (c"pgaa", c"schema_change"))
    {
        late_commit::release();
    }
    let Some(table) = table.filter(|it| ![c"pgaa", c"pglogical"].contains(&&*it.schema)) else {
        return false;
    };
    // SAFETY: both names are terminated, and the result is used within its memory context.
    let is_late = unsafe {
        Scratch::new(c"pgaa late row").run(|| {
            let name =
                pg_sys::quote_qualified_identifier(table.schema.as_ptr(), table.name.as_ptr());
            carry(CStr::from_ptr(name), || reader.change(kind, &table))
        })
    };
    STREAM.with_borrow_mut(|stream| stream.current_table = (!is_late).then_some(number));
    is_late
}

/// Takes a change if it is late, or its commit is, and returns whether it has. `table` is quoted and qualified.
pub fn carry(table: &CStr, change: impl FnOnce() -> Option<RowChange>) -> bool {
    if late_commit::is_late() {
        let Some(change) = change() else {
            pgrx::error!("a late commit has a change that this server module can't read");
        };
        late_commit::hold(table, route(table).steps.as_deref(), change);
        return true;
    }
    let Some((steps, change)) = route(table).steps.and_then(|it| Some((it, change()?))) else {
        return false;
    };
    let place = STREAM.with_borrow_mut(|stream| {
        let count = stream.carried.entry(table.to_owned()).or_default();
        *count += 1;
        *count
    });
    let types = [TEXTOID, TEXTARRAYOID, TEXTARRAYOID, TIMESTAMPTZOID, INT8OID];
    let arguments = [
        text(&steps),
        encode(&change.old.unwrap_or_default()),
        encode(&change.new.unwrap_or_default()),
        worker::remote_commit().at.into(),
        place.into(),
    ];
    // SAFETY: the arguments have these types.
    unsafe { call_with(own_function(c"carry_row", &types), &arguments) };
    conflicts::store_if_many();
    true
}

/// The provider's version, if it isn't this node's. It can be called while an error is raised.
pub fn other_version() -> Option<Vec<u8>> {
    let read = |stream: &RefCell<Stream>| {
        let stream = stream.try_borrow().ok()?;
        let version = stream.provider_version.as_bytes();
        (!version.is_empty() && version != stream.own_version.as_bytes()).then(|| version.to_vec())
    };
    STREAM.try_with(read).ok()?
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
    call.result(route(name).steps.map(|steps| text(&steps)))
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
    let (old, new) = (None, None);
    (late_commit::is_late() && carry(name, || Some(RowChange { old, new }))).into()
}

/// Locks the target. The worker may wait for a schema change then, which gives the rows another route.
fn route(table: &CStr) -> Route {
    let direct = || Route {
        target: table.to_owned(),
        steps: None,
    };
    if STREAM.with_borrow(|stream| stream.provider_version.is_empty()) {
        return direct();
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
        lock(&route.target);
        if !refresh_version() {
            return route;
        }
    }
}

/// Returns whether this node's version has changed.
fn refresh_version() -> bool {
    let now = schema_version::invalidations();
    if STREAM.with_borrow_mut(|stream| stream.read_at.replace(now)) == Some(now) {
        return false;
    }
    // SAFETY: a mark has begun the transaction, and the snapshot is active.
    let version =
        pg::with_latest_snapshot(|| unsafe { schema_version::read(pg_sys::GetActiveSnapshot()) });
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
    let (target, steps) =
        unsafe { decode(call_with(function, &[text(table), text(&version)])?) }.pop()?;
    Some(Route {
        target,
        steps: steps.map(Rc::from),
    })
}

/// Does nothing if no relation has this name.
pub(super) fn lock(table: &CStr) {
    let flags = pg_sys::RVROption::RVR_MISSING_OK;
    // SAFETY: the name is a text.
    unsafe { pg::lock_named(text(table), pg_sys::RowExclusiveLock, flags) };
}
