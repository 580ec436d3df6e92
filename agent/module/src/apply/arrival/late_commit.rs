//! Saves the changes of a late commit instead of applying them: see `docs/design/late-commits.md`.
//!
//! Causal order delivers a term after all commits that it keeps. So a commit is late if it arrives after a later term of its home.

use crate::apply::order;
use crate::apply::transaction::{self, Change};
use crate::mesh::mark::Admission;
use crate::mesh::own_function::{call_typed, call_with, own_function};
use crate::mesh::{schema_version, wal_message};
use crate::pg::text_datum;
use crate::rows::{RowText, encode_row};
use crate::session::home;
use pgrx::pg_sys::{self, INT8OID, TEXTARRAYOID, TEXTOID};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString};

thread_local! {
    /// Whether a later term has begun, by the term's ID. Each entry has the count of invalidations at the time it was read.
    static SUPERSEDED: RefCell<BTreeMap<u64, (u64, bool)>> = const { RefCell::new(BTreeMap::new()) };
}

/// Is the current transaction late? Call it before it locks a table of users.
pub fn is_late() -> bool {
    let known = transaction::with_current(|current| current.is_late);
    let is_late = known.unwrap_or_else(|| order::current_admission().is_some_and(is_superseded));
    transaction::with_current(|current| current.is_late = Some(is_late));
    is_late
}

fn is_superseded(Admission { home, term, .. }: Admission) -> bool {
    // The next term begins after this transaction.
    home::lock_latest_term(home, pg_sys::ShareLock);
    let now = schema_version::invalidation_count();
    let known = SUPERSEDED.with_borrow(|terms| terms.get(&term).copied());
    known.filter(|it| it.0 == now).map_or_else(
        || {
            let answer = call_typed(c"is_superseded", [term.cast_signed().into()])
                .is_some_and(|it| it.value() != 0);
            SUPERSEDED.with_borrow_mut(|terms| terms.insert(term, (now, answer)));
            answer
        },
        |it| it.1,
    )
}

/// Saves a change of a transaction that [`is_late`]. `version` is that of its provider's schema.
pub fn save_change(version: &CStr, change: Change) {
    save_rows(&change.table, version, [change.old, change.new]);
}

/// Saves a logical message of a transaction that [`is_late`].
pub fn save_message(prefix: &CStr, content: &[u8]) {
    let fields = vec![
        (c"prefix".into(), Some(prefix.into())),
        (
            c"content".into(),
            CString::new(wal_message::to_hex(content)).ok(),
        ),
    ];
    save_rows(c"", c"", [None, Some(fields)]);
}

fn save_rows(table: &CStr, version: &CStr, rows: [Option<RowText>; 2]) {
    let Some(Admission { term, ticket, .. }) = order::current_admission() else {
        return;
    };
    let place = transaction::with_current(|current| {
        current.saved += 1;
        current.saved
    });
    let [old, new] = rows.map(|row| encode_row(&row.unwrap_or_default()));
    let types = [
        INT8OID,
        INT8OID,
        INT8OID,
        TEXTOID,
        TEXTOID,
        TEXTARRAYOID,
        TEXTARRAYOID,
    ];
    let arguments = [
        term.into(),
        ticket.into(),
        place.into(),
        text_datum(table),
        text_datum(version),
        old,
        new,
    ];
    // SAFETY: the arguments have these types.
    unsafe { call_with(own_function(c"save_change", &types), &arguments) };
}

/// Call it before pglogical commits.
pub fn finish_transaction() {
    if let Some(Admission { term, ticket, .. }) = order::current_admission().filter(|_| is_late()) {
        call_typed(
            c"save_commit",
            [term.cast_signed().into(), ticket.cast_signed().into()],
        );
    }
}
