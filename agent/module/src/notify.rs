//! Sends an application's notifications to the other nodes, as the last rows of its transaction.
//!
//! They wait in memory until the commit, as PostgreSQL's own do: `pg_notify()` can run in a parallel query, which can't write.

use crate::builtins::arguments;
use crate::changes::text;
use crate::confine::scope;
use crate::own_table;
use crate::scratch::Scratch;
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, FunctionCallInfo, SubTransactionId, XactEvent};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char, c_void};
use std::ptr::{null, null_mut};
use std::rc::Rc;

/// The channel and the payload.
type Notification = Rc<[CString; 2]>;

/// PostgreSQL delivers equal notifications of a transaction once.
#[derive(Default)]
struct Pending {
    in_order: Vec<(SubTransactionId, Notification)>,
    distinct: BTreeSet<Notification>,
}

thread_local! {
    static PENDING: RefCell<Pending> = RefCell::default();
}

// Not pgrx's wrapper, which would raise errors again without their position and context.
unsafe extern "C-unwind" {
    fn pg_notify(call: FunctionCallInfo) -> Datum;
}

/// Must follow all whose callbacks ask whether a transaction has written: the last callback runs first.
pub fn install() {
    // SAFETY: the callbacks take no argument, and the library is never unloaded.
    unsafe {
        pg_sys::RegisterXactCallback(Some(on_transaction), null_mut());
        pg_sys::RegisterSubXactCallback(Some(on_subtransaction), null_mut());
    }
}

/// `pg_notify(channel, payload)`
pub unsafe extern "C-unwind" fn notify(call: FunctionCallInfo) -> Datum {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        let result = pg_notify(call);
        note_call(call);
        result
    }
}

#[pg_guard]
unsafe extern "C-unwind" fn note_call(call: FunctionCallInfo) {
    // SAFETY: both arguments are texts or null.
    unsafe {
        note([0, 1].map(|place| match arguments(call)[place] {
            given if given.isnull => null(),
            given => pg_sys::text_to_cstring(given.value.cast_mut_ptr()).cast_const(),
        }));
    }
}

/// Call it after the statement has succeeded.
#[pg_guard]
pub unsafe extern "C-unwind" fn note_statement(statement: *const pg_sys::NotifyStmt) {
    // SAFETY: the statement's strings are null or terminated.
    unsafe { note([(*statement).conditionname, (*statement).payload]) }
}

/// Every node runs a replica trigger, a replicated statement or an extension's script itself.
unsafe fn note(parts: [*const c_char; 2]) {
    // SAFETY: the parts are null or terminated. The rest reads the state of this process.
    let (notification, subtransaction) = unsafe {
        if scope::is_mesh_process() || pg_sys::creating_extension {
            return;
        }
        let copy = |part: *const c_char| part.as_ref().map(|part| CStr::from_ptr(part).to_owned());
        (
            Rc::new(parts.map(|part| copy(part).unwrap_or_default())),
            pg_sys::GetCurrentSubTransactionId(),
        )
    };
    PENDING.with_borrow_mut(|pending| {
        if pending.distinct.insert(Rc::clone(&notification)) {
            pending.in_order.push((subtransaction, notification));
        }
    });
}

#[pg_guard]
extern "C-unwind" fn on_transaction(event: XactEvent::Type, _argument: *mut c_void) {
    // The abort at the exit of a process follows the destruction of its variables.
    let pending = PENDING.try_with(RefCell::take).unwrap_or_default();
    if event != XactEvent::XACT_EVENT_PRE_COMMIT
        || pending.in_order.is_empty()
        || !own_table::is_on(c"sends_notifications")
    {
        return;
    }
    let mut scratch = Scratch::new(c"pgaa notifications");
    for (_, parts) in &pending.in_order {
        // SAFETY: both columns are texts.
        unsafe {
            scratch.run(|| {
                own_table::emit(
                    c"notification",
                    &parts.each_ref().map(|part| Some(text(part))),
                )
            })
        };
    }
}

#[pg_guard]
extern "C-unwind" fn on_subtransaction(
    event: pg_sys::SubXactEvent::Type,
    ended: SubTransactionId,
    _parent: SubTransactionId,
    _argument: *mut c_void,
) {
    if event == pg_sys::SubXactEvent::SUBXACT_EVENT_ABORT_SUB {
        let _ = PENDING.try_with(|pending| {
            let pending = &mut *pending.borrow_mut();
            while let Some((_, notification)) = pending.in_order.pop_if(|(of, _)| *of >= ended) {
                pending.distinct.remove(&notification);
            }
        });
    }
}
