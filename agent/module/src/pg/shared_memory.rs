//! Shared memory. Each part needs a name of its own that begins with `pgaa`, which a test in `agent/src/layers.rs` checks.

use pgrx::{PgAtomic, PgLwLock, pg_guard, pg_sys};
use std::cell::RefCell;
use std::ffi::{CStr, c_void};

/// A value under a lock, for `pg_shmem_init!`.
pub const fn locked<T>(name: &'static CStr) -> PgLwLock<T> {
    // SAFETY: nothing else in the server has this name.
    unsafe { PgLwLock::new(name) }
}

/// A value of atomic fields, for `pg_shmem_init!`.
pub const fn atomic<T>(name: &'static CStr) -> PgAtomic<T> {
    // SAFETY: nothing else in the server has this name.
    unsafe { PgAtomic::new(name) }
}

/// A part that is too large for a stack, or whose size depends on a setting. `pg_shmem_init!` handles neither.
#[derive(Clone, Copy)]
pub struct Area {
    pub name: &'static CStr,
    pub size: fn() -> usize,
    /// Gets the area when it is new and filled with zeros, at the start and after each crash.
    pub initialise: fn(*mut c_void),
}

static mut NEXT_REQUEST: pg_sys::shmem_request_hook_type = None;
static mut NEXT_STARTUP: pg_sys::shmem_startup_hook_type = None;

thread_local! {
    static AREAS: RefCell<Vec<Area>> = const { RefCell::new(Vec::new()) };
}

/// Call it in the postmaster, while it loads the library.
pub fn reserve(area: Area) {
    if AREAS.with_borrow(Vec::is_empty) {
        // SAFETY: runs once, in the postmaster's only thread.
        unsafe {
            NEXT_REQUEST = pg_sys::shmem_request_hook;
            pg_sys::shmem_request_hook = Some(shmem_request_hook);
            NEXT_STARTUP = pg_sys::shmem_startup_hook;
            pg_sys::shmem_startup_hook = Some(shmem_startup_hook);
        }
    }
    AREAS.with_borrow_mut(|all| all.push(area));
}

#[pg_guard]
extern "C-unwind" fn shmem_request_hook() {
    // SAFETY: the postmaster calls this where requests are allowed. An error there ends it.
    unsafe {
        if let Some(next) = NEXT_REQUEST {
            next();
        }
        for area in AREAS.with_borrow(Vec::clone) {
            pg_sys::RequestAddinShmemSpace((area.size)());
        }
    }
}

#[pg_guard]
extern "C-unwind" fn shmem_startup_hook() {
    // SAFETY: only the postmaster runs, also after a crash.
    unsafe {
        if let Some(next) = NEXT_STARTUP {
            next();
        }
        for area in AREAS.with_borrow(Vec::clone) {
            let start = pg_sys::ShmemInitStruct(area.name.as_ptr(), (area.size)(), &mut false);
            start.cast::<u8>().write_bytes(0, (area.size)());
            (area.initialise)(start);
        }
    }
}
