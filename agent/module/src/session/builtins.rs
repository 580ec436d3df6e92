//! Wraps built-in functions whose effects don't reach logical decoding: `setval()`, `pg_notify()` and those of large objects.
//! Also those that take advisory locks, generate keys, change a setting, emit a logical message, list a publication's tables, and list or advance slots.
//!
//! No hook sees their arguments, and libpq calls some without a query. So this changes their entries in the function manager's table.

use super::feeds::slot_functions;
use super::mesh_locks::advisory_lock;
use super::scaffolding::publications;
use super::{confine, large_objects, logical_messages, notify, pooled, setval};
use crate::pg::{self, Call, patch, random_uuids};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, Oid};
use std::cell::Cell;
use std::ffi::{c_char, c_int};

pub type Function = unsafe extern "C-unwind" fn(Call) -> Datum;

/// `FmgrBuiltin` of `utils/fmgrtab.h`.
#[repr(C)]
struct Entry {
    oid: u32,
    argument_count: i16,
    is_strict: bool,
    returns_set: bool,
    name: *const c_char,
    function: *const (),
}

unsafe extern "C" {
    static mut fmgr_builtins: Entry;
    static fmgr_nbuiltins: c_int;
}

/// These OIDs are the same in all versions.
const WRAPPERS: &[(u32, Function)] = &[
    (715, large_objects::lo_create),
    (764, large_objects::lo_import),
    (767, large_objects::lo_import),
    (952, large_objects::lo_open),
    (955, large_objects::lo_write),
    (957, large_objects::lo_creat),
    (1004, large_objects::lo_truncate),
    (1574, confine::builtins::nextval),
    (1576, setval::setval),
    (1765, setval::setval),
    (2078, pooled::set_config),
    (2880, advisory_lock::<false, true, true>),
    (2881, advisory_lock::<true, true, true>),
    (2882, advisory_lock::<false, false, true>),
    (2883, advisory_lock::<true, false, true>),
    (2886, advisory_lock::<false, true, true>),
    (2887, advisory_lock::<true, true, true>),
    (2888, advisory_lock::<false, false, true>),
    (2889, advisory_lock::<true, false, true>),
    (3036, notify::pg_notify_wrapper),
    (3089, advisory_lock::<false, true, false>),
    (3090, advisory_lock::<true, true, false>),
    (3091, advisory_lock::<false, false, false>),
    (3092, advisory_lock::<true, false, false>),
    (3093, advisory_lock::<false, true, false>),
    (3094, advisory_lock::<true, true, false>),
    (3095, advisory_lock::<false, false, false>),
    (3096, advisory_lock::<true, false, false>),
    (3172, large_objects::lo_truncate64),
    (3432, random_uuids::version_4),
    (3457, large_objects::from_bytea),
    (3460, large_objects::lo_put),
    (3577, logical_messages::emit_message),
    (3578, logical_messages::emit_message),
    (3781, slot_functions::list_slots),
    (3878, slot_functions::advance_slot),
    (6119, publications::list_tables),
    #[cfg(feature = "pg18")]
    (6428, random_uuids::version_4),
    #[cfg(feature = "pg18")]
    (6429, random_uuids::version_7),
];

/// These wrappers matter only for the constraints and defaults that replication evaluates, which are never JIT-compiled.
const CONFINED: &[(u32, Function)] = &[
    (2077, confine::builtins::current_setting),
    (3294, confine::builtins::current_setting),
];

thread_local! {
    /// Is a query being started whose expressions would be compiled?
    static IS_COMPILING: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    large_objects::install();
    replace_builtins(WRAPPERS);
    replace_builtins(CONFINED);
}

/// Replaces the functions with these OIDs, in this process and its children.
pub fn replace_builtins(wrappers: &[(u32, Function)]) {
    // SAFETY: a process has one thread. The table has so many entries, and all functions one signature.
    unsafe {
        let entries =
            (0..fmgr_nbuiltins as usize).map(|index| (&raw const fmgr_builtins).add(index));
        for (oid, _) in wrappers {
            if entries
                .clone()
                .filter(|entry| (**entry).oid == *oid)
                .count()
                != 1
            {
                pgrx::error!(
                    "pgaa's server module doesn't support this build of PostgreSQL: function {oid} is not built in"
                );
            }
        }
        for entry in entries {
            if let Some((_, wrapper)) = wrappers.iter().find(|(oid, _)| *oid == (*entry).oid)
                && let Err(error) =
                    patch::overwrite_entry(&raw const (*entry).function, *wrapper as _)
            {
                pgrx::error!(
                    "pgaa's server module doesn't support this build of PostgreSQL: {error}"
                );
            }
        }
    }
}

/// Starts a query. Compiled expressions call built-in functions by their symbols, so one that has a wrapper turns that off.
/// An error may jump over this frame; the rollback then restores the setting.
pub fn without_jit_if_wrapped(may_compile: bool, start: impl FnOnce()) {
    if !may_compile {
        return start();
    }
    let outer = IS_COMPILING.replace(true);
    pg::with_settings_level(true, || {
        start();
        IS_COMPILING.set(outer);
    });
}

/// Call it when an expression is about to use a function.
#[pg_guard]
pub extern "C-unwind" fn note_use(function: Oid) {
    if IS_COMPILING.get() && WRAPPERS.iter().any(|(oid, _)| *oid == function.to_u32()) {
        pg::set_parameter(c"jit", c"off", pg_sys::GucAction::GUC_ACTION_SAVE);
    }
}
