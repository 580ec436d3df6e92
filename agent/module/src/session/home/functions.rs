//! Applies the lease to built-in functions that run outside of a statement, or that a read-only transaction allows.

use super::session::{fence_writes, require_home};
use super::ties::{Until, tie_to_term};
use pgrx::{pg_guard, pg_sys};

/// Call it when an expression or a fast-path call is about to use a function. These OIDs are the same in all versions.
#[pg_guard]
pub extern "C-unwind" fn fence_function(function: pg_sys::Oid) {
    let lock = |until| {
        if let Some(term) = require_home("take an advisory lock") {
            tie_to_term(term, until);
        }
    };
    match function.to_u32() {
        // nextval() and setval(), which a procedure can call right after its COMMIT.
        1574 | 1576 | 1765 => fence_writes(),
        // pg_advisory_lock(), pg_try_advisory_lock() and their shared forms.
        2880..=2883 | 2886..=2889 => lock(Until::Disconnect),
        // The same for transactions.
        3089..=3096 => lock(Until::Commit),
        // lo_create(), lo_import(), lowrite(), lo_creat(), lo_unlink(), lo_truncate(), lo_from_bytea(), lo_put()
        715 | 764 | 767 | 955 | 957 | 964 | 1004 | 3172 | 3457 | 3460 => {
            require_home("change a large object");
        }
        _ => {}
    }
}
