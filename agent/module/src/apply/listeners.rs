//! Keeps room in PostgreSQL's queue for other nodes' notifications.
//!
//! A listener that stays in a transaction lets the queue fill up. On one server `NOTIFY` then fails, but a replicated
//! transaction has already committed on its author. Its stream must not stop, and no listener may miss a notification
//! without noticing. So listeners are disconnected.

use super::{failure, transaction};
use crate::mesh::worker;
use crate::pg;
use crate::pg::notifications::{self, Listener};
use pgrx::pg_sys::{self, XactEvent};
use std::cell::Cell;

/// Above this usage the slowest listeners are terminated. PostgreSQL and `status` warn from 0.5 on.
const USAGE_MAX: f64 = 0.75;

/// A commit waits for those listeners to exit: at most this many pauses of [`PAUSE_US`].
const PAUSES_MAX: u32 = 100;
const PAUSE_US: i64 = 10_000;

thread_local! {
    static HAS_DISCARDED: Cell<bool> = const { Cell::new(false) };
}

pub fn on_transaction(event: XactEvent::Type) {
    match event {
        XactEvent::XACT_EVENT_PRE_COMMIT
            if worker::applies_for_mesh() && notifications::are_pending() =>
        {
            before_commit();
        }
        // Terminate them only after the commit, so that a listener that reconnects sees the transaction's rows.
        XactEvent::XACT_EVENT_COMMIT if HAS_DISCARDED.take() => {
            terminate(|it| it.database == pg::database_oid());
        }
        _ => {}
    }
}

fn before_commit() {
    let has_overflowed =
        failure::was_queue_full() && transaction::with_current(|it| it.failures.total > 0);
    if has_overflowed {
        pgrx::warning!(
            "terminating all listeners, because another node's notifications don't fit into the queue"
        );
        notifications::find_queue();
        notifications::discard();
        HAS_DISCARDED.set(true);
    } else if notifications::queue_usage() > USAGE_MAX {
        pgrx::warning!("terminating the listeners that have filled the queue of notifications");
        notifications::find_queue();
        make_room();
    }
}

fn make_room() {
    for _ in 0..PAUSES_MAX {
        if terminate(|it| it.is_slowest) == 0 {
            return;
        }
        // SAFETY: sleeps.
        unsafe { pg_sys::pg_usleep(PAUSE_US) };
        pgrx::check_for_interrupts();
        if notifications::queue_usage() <= USAGE_MAX {
            return;
        }
    }
}

/// Terminates the chosen listeners, and returns how many there were.
fn terminate(is_chosen: impl Fn(&Listener) -> bool) -> usize {
    let mut chosen = notifications::listeners();
    chosen.retain(is_chosen);
    for listener in &chosen {
        pg::send_signal(listener.pid, libc::SIGTERM);
    }
    chosen.len()
}
