//! Hides our trigger from SQL statements.
//!
//! PostgreSQL locks each row before it changes it if the table has a `BEFORE` row trigger, even one that doesn't
//! fire. pglogical doesn't call `ExecutorStart`, so it still sees the trigger.

use pgrx::pg_sys;
use std::ffi::{CStr, c_char, c_int};
use std::slice;

const TRIGGER: &CStr = c"pgaa_keep_newer";

static mut NEXT: pg_sys::ExecutorStart_hook_type = None;

// Not pgrx's wrapper, which would raise errors again without their position, context and object names.
unsafe extern "C-unwind" {
    fn standard_ExecutorStart(query: *mut pg_sys::QueryDesc, flags: c_int);
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT = pg_sys::ExecutorStart_hook;
        pg_sys::ExecutorStart_hook = Some(start);
    }
}

unsafe extern "C-unwind" fn start(query: *mut pg_sys::QueryDesc, flags: c_int) {
    // SAFETY: this frame owns nothing, so an error may jump over it, and nothing below panics. The list holds the
    // statement's ResultRelInfos, each with its own copy of the table's triggers.
    unsafe {
        NEXT.unwrap_or(standard_ExecutorStart)(query, flags);
        let state = (*query).estate.as_ref();
        let Some(targets) = state.and_then(|state| state.es_opened_result_relations.as_ref())
        else {
            return;
        };
        for cell in slice::from_raw_parts(targets.elements, targets.length as usize) {
            let target = cell.ptr_value.cast::<pg_sys::ResultRelInfo>();
            if let Some(triggers) = (*target).ri_TrigDesc.as_mut() {
                hide(triggers);
            }
        }
    }
}

fn hide(triggers: &mut pg_sys::TriggerDesc) {
    // SAFETY: PostgreSQL makes a descriptor only for one trigger or more.
    let all =
        unsafe { slice::from_raw_parts_mut(triggers.triggers, triggers.numtriggers as usize) };
    let before_row = pg_sys::TRIGGER_TYPE_BEFORE | pg_sys::TRIGGER_TYPE_ROW;
    let mut other_events = 0;
    for trigger in all {
        let kind = trigger.tgtype as u32;
        // SAFETY: every trigger has a name.
        if trigger.tgisinternal && unsafe { CStr::from_ptr(trigger.tgname) } == TRIGGER {
            trigger.tgenabled = pg_sys::TRIGGER_DISABLED as c_char;
        } else if kind & before_row == before_row {
            other_events |= kind;
        }
    }
    triggers.trig_update_before_row &= other_events & pg_sys::TRIGGER_TYPE_UPDATE != 0;
    triggers.trig_delete_before_row &= other_events & pg_sys::TRIGGER_TYPE_DELETE != 0;
}
