//! A script sets `session_replication_role = replica` to skip its own triggers. That must not keep its schema changes on this node.
//!
//! Our SQL functions take that setting to mean that the mesh itself runs a statement. So when an application's statement calls one of them,
//! it runs with the setting `origin`, as in an ordinary session.

use crate::mesh::scope::{self, Identity, Scope};
use crate::mesh::worker;
use crate::pg::{self, Procedure};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, FunctionCallInfo, GucAction, GucContext, GucSource, Oid};
use std::cell::Cell;

thread_local! {
    /// The code that [`call_as_origin`] stands in for. Nothing runs between the hook and that call.
    static CALLED: Cell<pg_sys::PGFunction> = const { Cell::new(None) };
}

pub fn wrap_function(function: &mut pg_sys::FmgrInfo) {
    let role = pg::replication_role();
    if role == pg_sys::SESSION_REPLICATION_ROLE_REPLICA.cast_signed()
        && is_entry_point(function.fn_oid)
    {
        CALLED.set(function.fn_addr.replace(call_as_origin));
    }
}

/// An application enters our code through functions that are `SECURITY DEFINER`. Only the volatile ones send anything.
#[pg_guard]
extern "C-unwind" fn is_entry_point(function: Oid) -> bool {
    let is_own_entry = |row: Procedure| {
        row.prosecdef
            && row.provolatile as u8 == pg_sys::PROVOLATILE_VOLATILE
            && row.pronamespace == worker::own_schema()
            && pg::is_superuser(row.proowner)
    };
    Identity::current().scope() == Scope::Application
        && Procedure::find(function).is_some_and(is_own_entry)
        && scope::is_application()
}

/// This frame owns nothing, so an error may jump over it; the rollback then restores the setting.
unsafe extern "C-unwind" fn call_as_origin(call: FunctionCallInfo) -> Datum {
    let called = CALLED.get();
    // SAFETY: the call is in progress.
    unsafe { (*(*call).flinfo).fn_addr = called };
    pg::with_settings_level(true, || {
        set_origin();
        // SAFETY: passes the call on unchanged.
        called.map_or(Datum::null(), |called| unsafe { called(call) })
    })
}

#[pg_guard]
extern "C-unwind" fn set_origin() {
    let (name, value) = (c"session_replication_role".as_ptr(), c"origin".as_ptr());
    let (context, source) = (GucContext::PGC_SUSET, GucSource::PGC_S_SESSION);
    let action = GucAction::GUC_ACTION_SAVE;
    // SAFETY: PostgreSQL copies the strings.
    unsafe { pg_sys::set_config_option(name, value, context, source, action, true, 0, false) };
}
