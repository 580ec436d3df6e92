//! Users' event triggers fire once, on the node of the statement, and what they do replicates like any other change.
//!
//! PostgreSQL fires event triggers in the order of their names. This puts ours next to the statement, whatever the others are
//! called: see `docs/design/schema-changes.md`.

use super::stack;
use crate::mesh::own_function::find_own_function;
use crate::mesh::scope::{self, Identity, Scope};
use crate::mesh::worker;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, Procedure};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, FunctionCallInfo, ObjectType::OBJECT_EVENT_TRIGGER, Oid};
use std::cell::Cell;
use std::ffi::CStr;

thread_local! {
    /// The code that [`fire_trigger`] stands in for. Nothing runs between the hook and that call.
    static CALLED: Cell<pg_sys::PGFunction> = const { Cell::new(None) };
    /// Is `event_triggers` on only for ours?
    static IS_FORCED: Cell<bool> = const { Cell::new(false) };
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
pub fn named_by(statement: Tree<'_>) -> Vec<&CStr> {
    let objects = match statement.node() {
        Node::CreateEventTrigger(create) => return Vec::from_iter(create.trigname()),
        Node::AlterEventTrigger(alter) => return Vec::from_iter(alter.trigname()),
        Node::Drop(it) if it.removeType == OBJECT_EVENT_TRIGGER => it.objects().items().collect(),
        Node::Rename(it) if it.renameType == OBJECT_EVENT_TRIGGER => vec![it.object()],
        Node::AlterOwner(it) if it.objectType == OBJECT_EVENT_TRIGGER => vec![it.object()],
        Node::Comment(it) if it.objtype == OBJECT_EVENT_TRIGGER => vec![it.object()],
        _ => Vec::new(),
    };
    objects.into_iter().filter_map(Tree::string).collect()
}

/// Makes a user's event trigger run through [`fire_trigger`].
pub fn wrap_trigger(function: &mut pg_sys::FmgrInfo) {
    if is_users(function.fn_oid) {
        CALLED.set(function.fn_addr.replace(fire_trigger));
    }
}

/// Compiled ones, such as pgaudit's, keep state for their own hooks.
#[pg_guard]
pub extern "C-unwind" fn is_users(function: Oid) -> bool {
    let is_users = |row: Procedure| {
        row.prorettype == pg_sys::EVENT_TRIGGEROID
            && !crate::session::confine::is_compiled(row.prolang)
            && row.pronamespace != worker::own_schema()
    };
    stack::has_frames() && Procedure::find(function).is_some_and(is_users)
}

unsafe extern "C-unwind" fn fire_trigger(call: FunctionCallInfo) -> Datum {
    let called = CALLED.get();
    // SAFETY: the kind of the context is checked before it is read.
    let event = unsafe {
        (*(*call).flinfo).fn_addr = called;
        let data = (*call).context.cast::<pg_sys::EventTriggerData>();
        (crate::pg::tree::Tree::new(data).tag() == pg_sys::NodeTag::T_EventTriggerData)
            .then(|| CStr::from_ptr((*data).event))
    };
    let Some(called) = called else {
        return Datum::null();
    };
    // SAFETY: passes the call on unchanged. This frame owns nothing, so an error may jump over it; the rollback then removes
    // the statement from the stack.
    let run = || unsafe { called(call) };
    // SAFETY: the call is one of an event trigger.
    let fire_own = |name| unsafe { fire_own(name, call) };
    let Some(event) = event else { return run() };
    // The statement is another node's, or one of our own.
    if scope::is_mesh_process()
        || Identity::current().scope() != Scope::Application
        || IS_FORCED.get()
    {
        return Datum::null();
    }
    let is_start = event == c"ddl_command_start";
    if event == c"ddl_command_end" {
        fire_own(c"end_change");
    } else if event == c"sql_drop" {
        fire_own(c"end_drop");
    }
    let paused = stack::enter_event_trigger(is_start);
    let result = run();
    // The trigger's statements have replaced what ours had noted.
    if stack::leave_event_trigger(paused) && is_start {
        fire_own(c"begin_change");
    }
    result
}

/// Calls one of our event triggers for the same event, if they have begun to capture the statement.
///
/// # Safety
///
/// The call must be one of an event trigger.
unsafe fn fire_own(name: &'static CStr, call: FunctionCallInfo) {
    // SAFETY: an event trigger takes no argument. This frame owns nothing, so an error may jump over it.
    unsafe {
        let own = own_call(&name, (*call).context);
        if let Some(function) = own.as_ref().and_then(|own| (*own.flinfo).fn_addr) {
            function(own);
            pg_sys::CommandCounterIncrement();
        }
    }
}

#[pg_guard]
extern "C-unwind" fn own_call(name: &&CStr, context: *mut pg_sys::Node) -> FunctionCallInfo {
    let function = stack::is_being_captured().then(|| find_own_function(name, &[]));
    let Some(function) = function.flatten() else {
        return std::ptr::null_mut();
    };
    let call = pg::new_call(function, 0);
    // SAFETY: the new call lives in the memory context of the event triggers.
    unsafe { (*call).context = context };
    call
}
