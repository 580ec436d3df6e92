//! Gives a distant worker its share of a queue that uses `SKIP LOCKED`.
//!
//! Such a worker sees a stale head of the queue: the other site takes each of those jobs while the request is in transit. So after each miss
//! the session skips more of the other nodes' rows without asking, and remembers that number as its *distance*. If a scan ends after it has
//! skipped any row in this way, it is repeated and asks for every row. So it never comes back empty while a job is free.

use crate::pg;
use crate::pg::lock_rows::{self, SkippingNode};
use pgrx::pg_guard;
use pgrx::pg_sys::{QueryDesc, TupleTableSlot};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;

const DISTANCE_MAX: u32 = 1_000;

#[derive(Clone, Copy, Default)]
enum Scan {
    /// It asks for every row.
    #[default]
    Plain,
    First {
        to_pass: u32,
        has_passed: bool,
    },
    Second,
}

thread_local! {
    static DISTANCE: Cell<u32> = const { Cell::new(0) };
    static SCANS: RefCell<HashMap<SkippingNode, Scan>> = RefCell::default();
    /// The scan of the plan node that is fetching a row.
    static CURRENT: Cell<Scan> = const { Cell::new(Scan::Plain) };
}

pub fn install() {
    pg::on_transaction(|_| {
        CURRENT.take();
        // This fails only while the process exits.
        let _ = SCANS.try_with(|all| all.borrow_mut().clear());
    });
}

/// Call it when a query has started.
#[pg_guard]
pub extern "C-unwind" fn wrap_query(query: &QueryDesc) {
    for node in lock_rows::skipping_nodes(query) {
        let scan = if node.locks_one_row() {
            Scan::First {
                to_pass: DISTANCE.get(),
                has_passed: false,
            }
        } else {
            Scan::Plain
        };
        SCANS.with_borrow_mut(|all| all.insert(node, scan));
        node.wrap(next_row);
    }
}

extern "C-unwind" fn next_row(node: SkippingNode) -> *mut TupleTableSlot {
    let outer =
        CURRENT.replace(SCANS.with_borrow(|all| all.get(&node).copied().unwrap_or_default()));
    let mut row = node.next_row();
    if row.is_null()
        && matches!(
            CURRENT.get(),
            Scan::First {
                has_passed: true,
                ..
            }
        )
    {
        // The queue is shorter than the distance.
        DISTANCE.set(DISTANCE.get() / 2);
        CURRENT.set(Scan::Second);
        node.restart();
        row = node.next_row();
    }
    // The parent plan node may rescan this one.
    let scan = if row.is_null() {
        Scan::Plain
    } else {
        CURRENT.get()
    };
    SCANS.with_borrow_mut(|all| all.insert(node, scan));
    CURRENT.set(outer);
    row
}

/// Has this scan already returned the rows that the transaction holds?
pub fn is_repeating() -> bool {
    matches!(CURRENT.get(), Scan::Second)
}

/// Call it before a request to another node. Returns true if the row is to be skipped instead. A row that `has_changed` since the statement
/// began is probably a finished job.
pub fn passes_over(has_changed: bool) -> bool {
    match CURRENT.get() {
        Scan::First { to_pass, .. } if to_pass > 0 || has_changed => {
            CURRENT.set(Scan::First {
                to_pass: to_pass - u32::from(!has_changed),
                has_passed: true,
            });
            true
        }
        Scan::Plain | Scan::First { .. } | Scan::Second => false,
    }
}

/// Call it after such a request. It `is_hit` if the row was free and unchanged.
pub fn note_answer(is_hit: bool) {
    let distance = DISTANCE.get();
    DISTANCE.set(if is_hit {
        distance - distance.div_ceil(16)
    } else {
        (2 * distance + 2).min(DISTANCE_MAX)
    });
    if let (Scan::First { has_passed, .. }, false) = (CURRENT.get(), is_hit) {
        CURRENT.set(Scan::First {
            to_pass: DISTANCE.get(),
            has_passed,
        });
    }
}
