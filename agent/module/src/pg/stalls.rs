//! Tells whether this process has waited for the disk.
//!
//! PostgreSQL also counts a page as read if the kernel had it cached. Only a real read makes the process yield the processor.

use pgrx::pg_sys;

/// How many pages this process has not found in PostgreSQL's buffers.
pub fn pages_read() -> i64 {
    // SAFETY: copies a variable of this process.
    unsafe { pg_sys::pgBufferUsage.shared_blks_read }
}

fn voluntary_switches() -> libc::c_long {
    // SAFETY: zeros are valid for all fields, and the call writes only to them.
    unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage.ru_nvcsw
    }
}

/// Costs a system call, and another if a page was read.
pub struct StallWatch {
    pages: i64,
    switches: libc::c_long,
}

impl StallWatch {
    pub fn start() -> StallWatch {
        StallWatch {
            pages: pages_read(),
            switches: voluntary_switches(),
        }
    }

    pub fn has_stalled(self) -> bool {
        pages_read() > self.pages && voluntary_switches() > self.switches
    }
}
