//! Users' event triggers fire once, on the node of the statement, and what they do replicates like any other change.
//!
//! PostgreSQL fires event triggers in the order of their names. This puts ours next to the statement, whatever the others are
//! called: see `docs/design/schema-changes.md`.

use super::stack;
use super::tree::{self, Node};
use crate::confine::scope::{self, Identity, Scope};
use crate::own_function::find_own_function;
use crate::pg::{self, Procedure, bytes};
use crate::worker;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, FunctionCallInfo, ObjectType::OBJECT_EVENT_TRIGGER, Oid};
use std::cell::Cell;
use std::ffi::CStr;

static mut NEXT_NEEDS_HOOK: pg_sys::needs_fmgr_hook_type = None;
static mut NEXT_HOOK: pg_sys::fmgr_hook_type = None;

thread_local! {
    /// The code that [`fire`] stands in for. Nothing runs between the hook and that call.
    static CALLED: Cell<pg_sys::PGFunction> = const { Cell::new(None) };
    /// Is `event_triggers` on only for ours?
    static IS_FORCED: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: runs once, in the postmaster's only thread.
    unsafe {
        NEXT_NEEDS_HOOK = pg_sys::needs_fmgr_hook;
        pg_sys::needs_fmgr_hook = Some(needs_hook);
        NEXT_HOOK = pg_sys::fmgr_hook;
        pg_sys::fmgr_hook = Some(around_call);
    }
}

/// Call it when the stack of statements has changed. `SET event_triggers = off` must not keep a statement from the other nodes.
pub fn keep_own_enabled() {
    #[cfg(not(any(feature = "pg15", feature = "pg16")))]
    // SAFETY: a variable of this process. A rollback restores its settings after this.
    unsafe {
        let is_off = IS_FORCED.get() || !pg_sys::event_triggers;
        IS_FORCED.set(is_off && stack::has_frames());
        pg_sys::event_triggers = !is_off || IS_FORCED.get();
    }
}

/// The event triggers that a statement defines. It fires none itself.
pub unsafe fn named_by(statement: *mut pg_sys::Node) -> Vec<Vec<u8>> {
    // SAFETY: reads the tree.
    unsafe {
        let objects = match tree::node(statement) {
            Node::CreateEventTrigger(create) => return vec![bytes(create.trigname)],
            Node::AlterEventTrigger(alter) => return vec![bytes(alter.trigname)],
            Node::Drop(it) if it.removeType == OBJECT_EVENT_TRIGGER => tree::pointers(it.objects),
            Node::Rename(it) if it.renameType == OBJECT_EVENT_TRIGGER => vec![it.object],
            Node::AlterOwner(it) if it.objectType == OBJECT_EVENT_TRIGGER => vec![it.object],
            Node::Comment(it) if it.objtype == OBJECT_EVENT_TRIGGER => vec![it.object],
            _ => Vec::new(),
        };
        let name = |object| match tree::node(object) {
            Node::String(name) => Some(bytes(name.sval)),
            _ => None,
        };
        objects.into_iter().filter_map(name).collect()
    }
}

unsafe extern "C-unwind" fn needs_hook(function: Oid) -> bool {
    // SAFETY: this frame owns nothing, so an error may jump over it.
    unsafe { is_users(function) || NEXT_NEEDS_HOOK.is_some_and(|next| next(function)) }
}

unsafe extern "C-unwind" fn around_call(
    event: pg_sys::FmgrHookEventType::Type,
    function: *mut pg_sys::FmgrInfo,
    private: *mut Datum,
) {
    // SAFETY: `function` is the private copy through which fmgr_security_definer() makes this one call. This frame owns
    // nothing, so an error may jump over it.
    unsafe {
        if let Some(next) = NEXT_HOOK {
            next(event, function, private);
        }
        if event == pg_sys::FmgrHookEventType::FHET_START && is_users((*function).fn_oid) {
            CALLED.set((*function).fn_addr.replace(fire));
        }
    }
}

/// Compiled ones, such as pgaudit's, keep state for their own hooks.
#[pg_guard]
extern "C-unwind" fn is_users(function: Oid) -> bool {
    let is_users = |row: Procedure| {
        row.prorettype == pg_sys::EVENT_TRIGGEROID
            && !crate::confine::is_compiled(row.prolang)
            && row.pronamespace != worker::own_schema()
    };
    stack::has_frames() && Procedure::find(function).is_some_and(is_users)
}

unsafe extern "C-unwind" fn fire(call: FunctionCallInfo) -> Datum {
    let called = CALLED.get();
    // SAFETY: passes the call on unchanged. This frame owns nothing, so an error may jump over it; the rollback then removes
    // the statement from the stack.
    unsafe {
        (*(*call).flinfo).fn_addr = called;
        let Some(called) = called else {
            return Datum::null();
        };
        let event = match pgrx::is_a((*call).context, pg_sys::NodeTag::T_EventTriggerData) {
            true => CStr::from_ptr((*(*call).context.cast::<pg_sys::EventTriggerData>()).event),
            false => return called(call),
        };
        // The statement is another node's, or one of our own.
        if scope::is_mesh_process()
            || Identity::current().scope() != Scope::Application
            || IS_FORCED.get()
        {
            return Datum::null();
        }
        let is_start = event == c"ddl_command_start";
        if event == c"ddl_command_end" {
            fire_own(c"end_change", call);
        } else if event == c"sql_drop" {
            fire_own(c"end_drop", call);
        }
        let paused = stack::enter_event_trigger(is_start);
        let result = called(call);
        // The trigger's statements have replaced what ours had noted.
        if stack::leave_event_trigger(paused) && is_start {
            fire_own(c"begin_change", call);
        }
        result
    }
}

/// Calls one of our event triggers for the same event, if they have begun to capture the statement.
unsafe fn fire_own(name: &'static CStr, call: FunctionCallInfo) {
    // SAFETY: an event trigger takes no argument. This frame owns nothing, so an error may jump over it.
    unsafe {
        let own = own_call(name.as_ptr(), call);
        if let Some(function) = own.as_ref().and_then(|own| (*own.flinfo).fn_addr) {
            function(own);
            pg_sys::CommandCounterIncrement();
        }
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn own_call(
    name: *const std::ffi::c_char,
    like: FunctionCallInfo,
) -> FunctionCallInfo {
    // SAFETY: the name is a constant. The new call lives in the memory context of the event triggers.
    unsafe {
        let function = stack::is_being_captured()
            .then(|| find_own_function(CStr::from_ptr(name), &[]))
            .flatten();
        let Some(function) = function else {
            return std::ptr::null_mut();
        };
        let call = pg::new_call(function, 0);
        (*call).context = (*like).context;
        call
    }
}
