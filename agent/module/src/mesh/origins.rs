//! Maps replication origins to nodes.

use super::mark::Node;
use super::own_function::find_own_function;
use crate::pg;
use pgrx::{FromDatum, pg_sys};
use std::cell::{Cell, RefCell};

/// The time for which a failed lookup is cached, in microseconds. The origins of repairs and copies are never listed.
const MISS_US: u64 = 1_000_000;

/// This node, which has the number 0, or the provider of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub number: u16,
    pub node: Node,
    /// No stream waits for it, because this node refuses its changes.
    pub is_waived: bool,
    /// The transaction that has created it.
    pub created_xid: u32,
}

thread_local! {
    static KNOWN: RefCell<Vec<Origin>> = const { RefCell::new(Vec::new()) };
    static READ_AT: Cell<i64> = const { Cell::new(0) };
}

/// The result of `pgaa.stream_origins()`; none before the agent has installed that.
pub fn read_origins() -> Vec<Origin> {
    // SAFETY: the function takes no argument and returns an int8[] without nulls.
    let numbers = pg::in_transaction(|| unsafe {
        let function = find_own_function(c"stream_origins", &[])?;
        let array =
            pg::with_latest_snapshot(|| pg_sys::OidFunctionCall0Coll(function, pg_sys::InvalidOid));
        Vec::<i64>::from_datum(array, false)
    });
    let numbers = numbers.unwrap_or_default();
    let origin = |[number, node, waived, created]: &[i64; 4]| Origin {
        number: *number as u16,
        node: *node as Node,
        is_waived: *waived != 0,
        created_xid: *created as u32,
    };
    let all: Vec<Origin> = numbers.as_chunks().0.iter().map(origin).collect();
    KNOWN.set(all.clone());
    READ_AT.set(pg::now());
    all
}

fn find_cached(is_it: impl Fn(&Origin) -> bool) -> Option<Origin> {
    KNOWN.with_borrow(|known| known.iter().copied().find(is_it))
}

pub fn by_number(number: u16) -> Option<Origin> {
    let is_it = |origin: &Origin| origin.number == number;
    let may_be_new = || pg::now().abs_diff(READ_AT.get()) > MISS_US;
    find_cached(is_it).or_else(|| may_be_new().then(|| read_origins().into_iter().find(is_it))?)
}

/// `None` if this node has no subscription to it. A waiver can end, so it is never taken from the cache.
pub fn by_node(node: Node) -> Option<Origin> {
    let is_it = |origin: &Origin| origin.node == node;
    let known = find_cached(is_it).filter(|origin| !origin.is_waived);
    known.or_else(|| read_origins().into_iter().find(is_it))
}
