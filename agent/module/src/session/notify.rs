//! Sends an application's notifications to the other nodes, as the last rows of its transaction.
//!
//! They wait in memory until the commit, as PostgreSQL's own do: `pg_notify()` can run in a parallel query, which can't write.

use crate::mesh::{own_table, scope};
use crate::pg::scratch::Scratch;
use crate::pg::tree::{Node, Tree};
use crate::pg::{self, Call, text_datum};
use pgrx::pg_guard;
use pgrx::pg_sys::{Datum, SubTransactionId, XactEvent};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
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
    fn pg_notify(call: Call) -> Datum;
}

/// Must follow all whose callbacks ask whether a transaction has written: the last callback runs first.
pub fn install() {
    pg::on_transaction(on_transaction);
    pg::on_subtransaction_abort(on_subtransaction_abort);
}

/// `pg_notify(channel, payload)`
pub unsafe extern "C-unwind" fn pg_notify_wrapper(call: Call) -> Datum {
    // SAFETY: passes the call on. This frame owns nothing, so an error may jump over it.
    unsafe {
        let result = pg_notify(call);
        note_call(call);
        result
    }
}

/// # Safety
///
/// The call must be one of `pg_notify()`.
#[pg_guard]
unsafe extern "C-unwind" fn note_call(call: Call) {
    // SAFETY: both arguments are texts or null.
    note_notification(
        [0, 1].map(|index| call.get(index).map(|text| unsafe { pg::c_string(text) })),
    );
}

/// Call it after the statement has succeeded.
#[pg_guard]
pub extern "C-unwind" fn note_statement(statement: Tree) {
    if let Node::Notify(notify) = statement.node() {
        note_notification([notify.conditionname(), notify.payload()]);
    }
}

/// Every node runs a replica trigger, a replicated statement or an extension's script itself.
fn note_notification(parts: [Option<&CStr>; 2]) {
    if scope::is_mesh_process() || pg::is_creating_extension() {
        return;
    }
    let notification = Rc::new(parts.map(|part| part.unwrap_or_default().to_owned()));
    let subtransaction = pg::subtransaction_id();
    PENDING.with_borrow_mut(|pending| {
        if pending.distinct.insert(Rc::clone(&notification)) {
            pending.in_order.push((subtransaction, notification));
        }
    });
}

fn on_transaction(event: XactEvent::Type) {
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
                own_table::insert_transient(
                    c"notification",
                    &parts.each_ref().map(|part| Some(text_datum(part))),
                )
            })
        };
    }
}

fn on_subtransaction_abort(ended: SubTransactionId) {
    let _ = PENDING.try_with(|pending| {
        let pending = &mut *pending.borrow_mut();
        while let Some((_, notification)) = pending.in_order.pop_if(|(of, _)| *of >= ended) {
            pending.distinct.remove(&notification);
        }
    });
}
