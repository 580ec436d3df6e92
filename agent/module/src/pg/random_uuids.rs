//! Wraps the functions that generate UUIDs, and remembers the last ones of this session.

use super::{Call, Procedure};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, Oid};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::mem::transmute;

type Function = unsafe extern "C-unwind" fn(Call) -> Datum;

// Not pgrx's wrappers, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn gen_random_uuid(call: Call) -> Datum;
    #[cfg(feature = "pg18")]
    fn uuidv7(call: Call) -> Datum;
}

/// `COPY` computes the defaults of up to 1,000 rows before it writes them.
const REMEMBERED_MIN: usize = 4096;

thread_local! {
    /// Two generations of this session's recent UUIDs, the newer one first.
    static RANDOM: RefCell<[HashSet<u128>; 2]> = RefCell::default();
}

fn remember(uuid: [u8; 16]) {
    RANDOM.with_borrow_mut(|sets| {
        if sets[0].len() >= REMEMBERED_MIN {
            sets.swap(0, 1);
            sets[0].clear();
        }
        sets[0].insert(u128::from_be_bytes(uuid));
    });
}

pub fn was_generated(uuid: u128) -> bool {
    RANDOM.with_borrow(|sets| sets.iter().any(|it| it.contains(&uuid)))
}

thread_local! {
    /// The code of the extensions' functions that are wrapped.
    static WRAPPED: RefCell<HashMap<Oid, Function>> = RefCell::default();
}

/// # Safety
///
/// The generator must return a UUID. This frame owns nothing, so an error may jump over it.
unsafe fn generate(generator: Function, call: Call) -> Datum {
    // SAFETY: the caller's promise.
    unsafe {
        let uuid = generator(call);
        remember(*uuid.cast_mut_ptr());
        uuid
    }
}

pub unsafe extern "C-unwind" fn version_4(call: Call) -> Datum {
    // SAFETY: it returns a UUID.
    unsafe { generate(gen_random_uuid, call) }
}

#[cfg(feature = "pg18")]
pub unsafe extern "C-unwind" fn version_7(call: Call) -> Datum {
    // SAFETY: it returns a UUID.
    unsafe { generate(uuidv7, call) }
}

/// Is it a generator of an extension, such as `uuid_generate_v4()` of uuid-ossp?
#[pg_guard]
pub extern "C-unwind" fn is_generator(function: Oid) -> bool {
    Procedure::find(function).is_some_and(|it| {
        it.prorettype == pg_sys::UUIDOID
            && it.pronargs == 0
            && it.is_compiled()
            && it.name().to_bytes().starts_with(b"uuid_generate_v")
    })
}

/// Call it at each start of a function, before any other wrapper.
pub fn wrap_generator(function: &mut pg_sys::FmgrInfo) {
    unsafe extern "C-unwind" fn wrapper(call: Call) -> Datum {
        // SAFETY: the call is of a function that was noted below.
        unsafe {
            generate(
                WRAPPED.with_borrow(|all| all[&(*(*call.as_ptr()).flinfo).fn_oid]),
                call,
            )
        }
    }
    if function.fn_nargs == 0 && is_generator(function.fn_oid) {
        // SAFETY: `Call` has the layout of the pointer that PostgreSQL passes.
        unsafe {
            let code = transmute::<pg_sys::PGFunction, Function>(function.fn_addr);
            WRAPPED.with_borrow_mut(|all| *all.entry(function.fn_oid).or_insert(code));
            function.fn_addr = transmute::<Function, pg_sys::PGFunction>(wrapper);
        }
    }
}
