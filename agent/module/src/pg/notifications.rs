//! The notifications that the current transaction will send, whoever has asked for them, and the server's queue.

use pgrx::pg_sys::ffi::pg_guard_ffi_boundary;
use pgrx::{PgTryBuilder, pg_sys};
use std::cell::Cell;
use std::ptr::null_mut;

/// The place of `NotifyQueueLock` in `MainLWLockArray`.
const QUEUE_LOCK: usize = 27;

#[cfg(any(feature = "pg15", feature = "pg16"))]
type Page = i32;
#[cfg(not(any(feature = "pg15", feature = "pg16")))]
type Page = i64;

/// Before PostgreSQL 17 the first entry is unused.
const UNUSED_ENTRIES: usize = cfg!(any(feature = "pg15", feature = "pg16")) as usize;

/// `QueuePosition` in `async.c`, like the next two.
#[repr(C)]
#[derive(PartialEq)]
struct Position {
    page: Page,
    offset: i32,
}

/// `QueueBackendStatus`
#[repr(C)]
struct Entry {
    pid: i32,
    database: pg_sys::Oid,
    next: i32,
    position: Position,
}

/// `AsyncQueueControl`
#[repr(C)]
struct Queue {
    head: Position,
    tail: Position,
    stop_page: Page,
    first: i32,
    warned_at: pg_sys::TimestampTz,
    entries: [Entry; 0],
}

/// A session of any database that has run `LISTEN`.
pub struct Listener {
    pub pid: i32,
    pub database: pg_sys::Oid,
    /// Has it yet to read the oldest entry that [`queue_usage`] has left?
    pub is_slowest: bool,
}

thread_local! {
    static QUEUE: Cell<*mut Queue> = const { Cell::new(null_mut()) };
}

unsafe extern "C-unwind" {
    fn AtPrepare_Notify();
    fn AtAbort_Notify();
}

/// Has it run `NOTIFY`, `LISTEN` or `UNLISTEN`? PostgreSQL tells that only by refusing to prepare it.
pub fn are_pending() -> bool {
    // SAFETY: the function does nothing but raise that error, so there is nothing to roll back.
    let check = || unsafe { pg_guard_ffi_boundary(|| AtPrepare_Notify()) };
    // SAFETY: a variable of this process.
    unsafe {
        let memory = pg_sys::CurrentMemoryContext;
        let found = PgTryBuilder::new(|| {
            check();
            false
        })
        .catch_others(|_| true)
        .execute();
        pg_sys::CurrentMemoryContext = memory;
        found
    }
}

/// Drops them. Call it at the top level of a transaction, in a process that doesn't listen.
pub fn discard() {
    // SAFETY: the function only forgets two lists, and raises no error.
    unsafe { AtAbort_Notify() }
}

/// How full the server's queue is, from 0 to 1.
pub fn queue_usage() -> f64 {
    // SAFETY: the function takes no argument, and returns a float8.
    unsafe { pgrx::direct_function_call(pg_sys::pg_notification_queue_usage, &[]) }.unwrap_or(0.0)
}

fn entry_count() -> usize {
    // SAFETY: the server has set it at its start.
    unsafe { pg_sys::MaxBackends as usize + UNUSED_ENTRIES }
}

/// Call it before [`listeners`], where an error is allowed. PostgreSQL doesn't export the queue's address, but `ShmemInitStruct()` finds it
/// by name, and checks its size.
pub fn find_queue() {
    if !QUEUE.get().is_null() {
        return;
    }
    let size = size_of::<Queue>() + entry_count() * size_of::<Entry>();
    // SAFETY: the server has created this structure. The function releases its lock before it complains of the size.
    unsafe {
        let memory = pg_sys::CurrentMemoryContext;
        let find = || pg_sys::ShmemInitStruct(c"Async Queue Control".as_ptr(), size, &mut false);
        let queue = PgTryBuilder::new(find).catch_others(|_| null_mut());
        QUEUE.set(queue.execute().cast());
        pg_sys::CurrentMemoryContext = memory;
    }
    if QUEUE.get().is_null() {
        pgrx::warning!("the queue of notifications has an unknown layout");
    }
}

/// None are known until [`find_queue`] has succeeded.
pub fn listeners() -> Vec<Listener> {
    let queue = QUEUE.get();
    if queue.is_null() {
        return Vec::new();
    }
    // SAFETY: the structure has the expected size, and the lock keeps its positions and entries from changing.
    unsafe {
        let lock = &raw mut (*pg_sys::MainLWLockArray.add(QUEUE_LOCK)).lock;
        pg_sys::LWLockAcquire(lock, pg_sys::LWLockMode::LW_EXCLUSIVE);
        let first = (&raw const (*queue).entries).cast::<Entry>();
        let entries = std::slice::from_raw_parts(first, entry_count());
        let listeners = entries.iter().filter(|it| it.pid > 0).map(|it| Listener {
            pid: it.pid,
            database: it.database,
            is_slowest: it.position == (*queue).tail && it.position != (*queue).head,
        });
        let listeners = listeners.collect();
        pg_sys::LWLockRelease(lock);
        listeners
    }
}
