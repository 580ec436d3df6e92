//! The hooks around the executor: they apply the home's lease, renew the capture's snapshots, and hide our trigger from SQL statements.
//!
//! PostgreSQL locks each row before it changes it if the table has a `BEFORE` row trigger, even one that doesn't
//! fire. Tables of an upgraded mesh have one until the agent has dropped it.

use crate::locks::queues;
use crate::pg;
use crate::rows::internal_trigger::{
    KEEP_NEWER, hide_triggers, only_ours_precede_updates, send_last,
};
use crate::session::statement::{queried, snapshot};
use crate::session::{builtins, home};
use pgrx::pg_sys;
use std::ffi::c_int;

static mut NEXT: pg_sys::ExecutorStart_hook_type = None;
static mut NEXT_RUN: pg_sys::ExecutorRun_hook_type = None;

// Not pgrx's wrapper, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn standard_ExecutorStart(query: *mut pg_sys::QueryDesc, flags: c_int);
    fn standard_ExecutorRun(
        query: *mut pg_sys::QueryDesc,
        direction: pg_sys::ScanDirection::Type,
        count: u64,
        #[cfg(not(feature = "pg18"))] once: bool,
    );
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::ExecutorStart_hook;
        pg_sys::ExecutorStart_hook = Some(start_hook);
        NEXT_RUN = pg_sys::ExecutorRun_hook;
        pg_sys::ExecutorRun_hook = Some(run_hook);
    }
}

/// Functions such as `nextval()` refuse to write only when they run.
unsafe extern "C-unwind" fn run_hook(
    query: *mut pg_sys::QueryDesc,
    direction: pg_sys::ScanDirection::Type,
    count: u64,
    #[cfg(not(feature = "pg18"))] once: bool,
) {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    home::with_home_hint(|| unsafe {
        snapshot::with_active(query, || {
            NEXT_RUN.unwrap_or(standard_ExecutorRun)(
                query,
                direction,
                count,
                #[cfg(not(feature = "pg18"))]
                once,
            );
        });
    });
}

unsafe extern "C-unwind" fn start_hook(query: *mut pg_sys::QueryDesc, flags: c_int) {
    // SAFETY: this frame owns nothing, so an error may jump over it, and nothing below panics. The list holds the
    // statement's ResultRelInfos, each with its own copy of the table's triggers.
    unsafe {
        home::fence_writes();
        queried::note_plan(&*(*query).plannedstmt);
        snapshot::renew_snapshot(query);
        builtins::without_jit_if_wrapped((*(*query).plannedstmt).jitFlags != 0, || {
            snapshot::with_active(query, || {
                home::with_home_hint(|| NEXT.unwrap_or(standard_ExecutorStart)(query, flags));
            });
        });
        queues::wrap_query(&*query);
        let state = (*query).estate.as_ref();
        for cell in state.map_or(&[][..], |it| pg::list_cells(it.es_opened_result_relations)) {
            let target = cell.ptr_value.cast::<pg_sys::ResultRelInfo>();
            if let Some(triggers) = (*target).ri_TrigDesc.as_mut() {
                hide_triggers(triggers, &[KEEP_NEWER]);
                send_last(triggers);
                let is_update = (*query).operation == pg_sys::CmdType::CMD_UPDATE
                    && !(*(*query).plannedstmt).hasModifyingCTE;
                if is_update && only_ours_precede_updates(triggers) {
                    pg::generated::skip_unaffected((*query).estate, target);
                }
            }
        }
    }
}
