//! A memory context that leaves nothing in its parent. pgrx's constructor allocates the context's name there.

use pgrx::pg_sys;
use std::ffi::CStr;

/// A child of the current memory context. Dropping it frees all that was allocated in it.
pub struct Scratch(pg_sys::MemoryContext);

impl Scratch {
    pub fn new(name: &'static CStr) -> Scratch {
        // SAFETY: PostgreSQL keeps the pointer to the name, which is static.
        Scratch(unsafe {
            pg_sys::AllocSetContextCreateExtended(
                pg_sys::CurrentMemoryContext,
                name.as_ptr(),
                pg_sys::ALLOCSET_DEFAULT_MINSIZE as usize,
                pg_sys::ALLOCSET_DEFAULT_INITSIZE as usize,
                pg_sys::ALLOCSET_DEFAULT_MAXSIZE as usize,
            )
        })
    }

    /// Empties the context, and runs `work` in it.
    ///
    /// # Safety
    ///
    /// Nothing that `work` allocates may be used after the next call, or after the drop.
    pub unsafe fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        // SAFETY: the context exists until the drop.
        unsafe {
            pg_sys::MemoryContextReset(self.0);
            let outer = pg_sys::MemoryContextSwitchTo(self.0);
            let result = work();
            pg_sys::MemoryContextSwitchTo(outer);
            result
        }
    }
}

impl Drop for Scratch {
    /// After an error the context stays until its parent is reset, because the error may point into it.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // SAFETY: it is not the current context.
            unsafe { pg_sys::MemoryContextDelete(self.0) }
        }
    }
}
