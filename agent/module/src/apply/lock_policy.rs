//! Limits how long a statement in an apply worker waits for a lock, be it a schema change, a `TRUNCATE` or a user's trigger.
//!
//! All other sessions queue behind a request for a strong lock. So the worker fails and retries, which lets them through. The agent
//! reports the holder, and ends it after `postgres.schema_wait_s`.

use crate::mesh::worker;
use crate::pg;
use pgrx::pg_sys::{self, NodeTag};
use std::ffi::{CString, c_int};

const WAIT_MS_MAX: c_int = 3000;

/// Statements that take no lock themselves.
const EXEMPT: [NodeTag; 3] = [
    NodeTag::T_CallStmt,
    NodeTag::T_DoStmt,
    NodeTag::T_VariableSetStmt,
];

/// Runs a utility statement. An error may jump over this frame; the rollback then restores the setting.
pub fn limit_lock_waits(tag: NodeTag, run: impl FnOnce()) {
    let is_limited = (1..=WAIT_MS_MAX).contains(&pg::lock_timeout_ms());
    if !worker::applies_for_mesh() || is_limited || EXEMPT.contains(&tag) {
        return run();
    }
    pg::with_settings_level(true, || {
        set_timeout();
        run();
    });
}

#[pgrx::pg_guard]
extern "C-unwind" fn set_timeout() {
    let value = CString::new(WAIT_MS_MAX.to_string()).unwrap_or_default();
    pg::set_parameter(c"lock_timeout", &value, pg_sys::GucAction::GUC_ACTION_SAVE);
}
