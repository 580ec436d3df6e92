//! Gives a dropped object the same text on all nodes, in a value of `regclass` or a similar type.
//!
//! Such a value travels as its object's name. After the drop PostgreSQL prints the OID, which differs between nodes. So replication
//! prints and reads the number in `pgaa.dropped_object` instead. Applications still see the OID.

use super::cache::{DROPPED_OBJECTS, get_or_load};
use crate::mesh::{scope, worker};
use crate::pg::{self, Call, OpenRelation, Scan};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::rc::Rc;

type Function = unsafe extern "C-unwind" fn(Call) -> Datum;

/// The contents of `pgaa.dropped_object`.
#[derive(Default)]
pub struct Numbers {
    by_oid: BTreeMap<u32, u32>,
    oids: BTreeMap<u32, u32>,
}

thread_local! {
    /// Is an application's session printing a row for the other nodes?
    static IS_SENDING: Cell<bool> = const { Cell::new(false) };
}

/// Pairs a built-in function's OID with a wrapper that passes its result through `$translate`.
macro_rules! wrappers {
    ($translate:ident: $($oid:literal $name:ident),*) => {
        &[$(($oid, {
            // Not pgrx's wrapper, which would raise errors again without their position.
            unsafe extern "C-unwind" {
                fn $name(call: Call) -> Datum;
            }
            unsafe extern "C-unwind" fn wrapper(call: Call) -> Datum {
                // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
                unsafe { $translate(call, $name(call)) }
            }
            wrapper
        })),*]
    };
}

/// These OIDs are the same in all versions.
pub const INPUT_FUNCTIONS: &[(u32, Function)] = wrappers!(read_number:
    44 regprocin, 2212 regprocedurein, 2214 regoperin, 2216 regoperatorin, 2218 regclassin, 2220 regtypein,
    3736 regconfigin, 3771 regdictionaryin, 4084 regnamespacein, 4098 regrolein, 4193 regcollationin);
pub const OUTPUT_FUNCTIONS: &[(u32, Function)] = wrappers!(print_number:
    45 regprocout, 2213 regprocedureout, 2215 regoperout, 2217 regoperatorout, 2219 regclassout, 2221 regtypeout,
    3737 regconfigout, 3772 regdictionaryout, 4085 regnamespaceout, 4092 regroleout, 4194 regcollationout);

/// Runs `print` as the mesh's own processes would. It must be called within a `pg_guard`.
pub fn while_sending<T>(print: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_SENDING.set(self.0);
        }
    }
    let _restore = Restore(IS_SENDING.replace(true));
    print()
}

/// # Safety
///
/// The call must be one of an input function.
#[pg_guard]
unsafe extern "C-unwind" fn read_number(call: Call, parsed: Datum) -> Datum {
    // SAFETY: its first argument is a string.
    let text = unsafe { CStr::from_ptr(call.value(0).cast_mut_ptr()) };
    translate(text, |known| &known.oids).map_or(parsed, Datum::from)
}

/// # Safety
///
/// `printed` must be a string.
#[pg_guard]
unsafe extern "C-unwind" fn print_number(_call: Call, printed: Datum) -> Datum {
    // SAFETY: the caller's promise.
    let text = unsafe { CStr::from_ptr(printed.cast_mut_ptr()) };
    let number = translate(text, |known| &known.by_oid);
    let text = number.and_then(|it| CString::new(it.to_string()).ok());
    // SAFETY: copies a string.
    text.map_or(printed, |it| unsafe { pg_sys::pstrdup(it.as_ptr()) }.into())
}

/// Maps a text that is a number. It can't be an object's name, because a name that consists of digits is quoted.
fn translate(text: &CStr, map: fn(&Numbers) -> &BTreeMap<u32, u32>) -> Option<u32> {
    let given: u32 = text.to_str().ok()?.parse().ok()?;
    if !IS_SENDING.get() && !scope::is_mesh_process() && !scope::is_mesh_connection() {
        return None;
    }
    let table = pg::relation_oid(worker::own_schema(), c"dropped_object");
    let known = get_or_load(&DROPPED_OBJECTS, table, || load_numbers(table))?;
    map(&known).get(&given).copied()
}

/// A WAL sender can read the table because it is a user catalog table. Its owner is checked, because in another
/// database any role can create a schema named `pgaa`.
fn load_numbers(table: pg_sys::Oid) -> Option<Rc<Numbers>> {
    let table = OpenRelation::if_exists(table, pg_sys::AccessShareLock)
        .filter(|it| it.is_user_catalog() && pg::is_superuser(it.class().relowner))?;
    let (mut numbers, mut scan) = (Numbers::default(), Scan::all(&table));
    while let Some(row) = scan.next_row() {
        let [oid, number] = [row.datum(1)?, row.datum(2)?].map(|it| it.value() as u32);
        numbers.by_oid.insert(oid, number);
        numbers.oids.insert(number, oid);
    }
    Some(numbers.into())
}
