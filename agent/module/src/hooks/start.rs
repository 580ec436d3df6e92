//! Checks what the patches assume when the server starts, so that another build fails there, and not in the middle of a stream.
//!
//! `session/builtins.rs` checks its own entries when it replaces them.

use crate::apply::arrival;
use crate::pg;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, RmgrIds};
use std::ffi::CStr;

/// The resource managers whose functions are replaced, and whether that is the decoder.
const MANAGERS: [(RmgrIds::Type, &CStr, bool); 8] = [
    (RmgrIds::RM_XLOG_ID, c"XLOG", true),
    (RmgrIds::RM_XACT_ID, c"Transaction", true),
    (RmgrIds::RM_STANDBY_ID, c"Standby", true),
    (RmgrIds::RM_HEAP_ID, c"Heap", true),
    (RmgrIds::RM_HEAP2_ID, c"Heap2", true),
    (RmgrIds::RM_LOGICALMSG_ID, c"LogicalMessage", true),
    (RmgrIds::RM_SEQ_ID, c"Sequence", false),
    (RmgrIds::RM_TBLSPC_ID, c"Tablespace", false),
];

static mut NEXT: pg_sys::shmem_request_hook_type = None;

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::shmem_request_hook;
        pg_sys::shmem_request_hook = Some(check_libraries);
    }
}

/// This hook is the first after all libraries are loaded.
#[pg_guard]
extern "C-unwind" fn check_libraries() {
    // SAFETY: passes the call on. An error here ends the postmaster.
    unsafe { NEXT.map(|next| next()) };
    arrival::check_pglogical();
    for (number, name, decodes) in MANAGERS {
        // SAFETY: the table has an entry for each number, whose name is null or terminated.
        let is_expected = unsafe {
            let manager = &*pg::resource_manager(number);
            pg::optional_str(manager.rm_name) == Some(name)
                && manager.rm_redo.is_some()
                && manager.rm_decode.is_some() == decodes
        };
        if !is_expected {
            pgrx::error!(
                "pgaa's server module doesn't support this build of PostgreSQL: resource manager {name:?} has changed"
            );
        }
    }
}
