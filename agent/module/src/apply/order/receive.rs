//! Receives a mark: waits for the transaction's causes, begins it, and switches to its author's origin.

use super::{Knowledge, claim, wait};
use crate::apply::transaction;
use crate::mesh::mark::{Admission, Authorship, Mark};
use crate::mesh::own_function::{call_with, own_function};
use crate::mesh::rule::Commit;
use crate::mesh::{origins, progress, worker};
use crate::pg::Call;
use crate::rows::backdated;
use pgrx::{pg_guard, pg_sys};
use std::cell::Cell;
use std::ffi::CStr;

thread_local! {
    /// The origin of this worker's subscription, once a mark has arrived.
    static PROVIDER: Cell<Option<u16>> = const { Cell::new(None) };
}

pub(super) fn current_provider() -> Option<u16> {
    PROVIDER.get()
}

pub(super) fn with_mark<T>(read: impl FnOnce(&Mark) -> Option<T>) -> Option<T> {
    transaction::try_with(|current| read(current.mark.as_ref()?))
}

/// Had the author of the current transaction applied this row version? Needs a transaction.
pub fn author_knowledge(version: Commit) -> Knowledge {
    if version.origin == worker::remote_commit().origin {
        return Knowledge::Seen;
    }
    match seen_until(version.origin) {
        Some(until) if version.at <= until => {
            let position = seen_position(version.origin);
            match backdated::follows_position(version, position.unwrap_or(0)) {
                Some(false) => Knowledge::Seen,
                Some(true) if position.is_some() => Knowledge::Unseen,
                Some(true) | None => Knowledge::Unknown,
            }
        }
        Some(_) => Knowledge::Unseen,
        None => Knowledge::Unknown,
    }
}

/// The latest commit time of an origin that the author of the current transaction had applied.
fn seen_until(origin: u16) -> Option<pg_sys::TimestampTz> {
    let origin = origins::by_number(origin)?;
    with_mark(|mark| {
        let mut seen = mark.provenance.as_ref()?.seen.iter();
        seen.find(|(node, _)| *node == origin.node)
            .map(|(_, at)| *at)
    })
}

/// How far the current transaction's author had applied this origin.
pub fn seen_position(origin: u16) -> Option<u64> {
    let origin = origins::by_number(origin)?;
    with_mark(|mark| {
        let mut positions = mark.provenance.as_ref()?.positions.iter();
        positions
            .find(|(node, _)| *node == origin.node)
            .map(|(_, position)| *position)
    })
}

/// `pgaa.applied_by_author(origin)`
#[pg_guard]
pub extern "C-unwind" fn applied_by_author(call: Call) -> pg_sys::Datum {
    call.result(seen_until(call.value(0).value() as u16).map(Into::into))
}

/// `pgaa.applied_commit_us()`
#[pg_guard]
pub extern "C-unwind" fn applied_commit_us(_call: Call) -> pg_sys::Datum {
    worker::remote_commit()
        .at
        .saturating_add(crate::mesh::json::EPOCH_US)
        .into()
}

/// `pgaa.is_unseen(committed_at, origin)`
#[pg_guard]
pub extern "C-unwind" fn is_unseen(call: Call) -> pg_sys::Datum {
    let (at, origin) = (call.value(0).value() as i64, call.value(1).value() as u16);
    (author_knowledge(Commit { at, origin }) == Knowledge::Unseen).into()
}

/// The current transaction in its author's WAL, if its mark says that.
pub fn current_authorship() -> Option<Authorship> {
    with_mark(|mark| Some(mark.provenance.as_ref()?.authorship))
}

/// The lease under which the current transaction has committed, if its mark says that.
pub fn current_admission() -> Option<Admission> {
    with_mark(|mark| mark.provenance.as_ref()?.admission)
}

/// Where the current transaction ends in its author's WAL, if it is relayed.
pub(super) fn relayed_end() -> Option<u64> {
    with_mark(|mark| Some(mark.relayed?.end))
}

/// Call it in place of pglogical's insert into `pgaa.stream_mark`. pglogical commits the transaction that it begins.
pub fn receive_mark(mut mark: Mark, skipped: Option<&CStr>) {
    let provider = PROVIDER.get().unwrap_or(worker::remote_commit().origin);
    PROVIDER.set(Some(provider));
    // The provider may have applied earlier transactions of a relayed author before it could relay them.
    let earlier = mark.relayed.map(|it| (it.author, it.previous));
    for (node, position) in mark.after.iter().chain(&earlier) {
        wait::until_applied(*node, *position);
    }
    let is_duplicate = match mark.relayed {
        Some(relayed) => !claim::borrow_origin(relayed),
        None => mark.provenance.is_some() && progress::committed_position(provider) >= mark.reached,
    };
    transaction::ensure_open();
    if is_duplicate {
        (mark.provenance, mark.relayed) = (None, None);
    }
    if mark.relayed.is_some() {
        claim::use_borrowed_origin();
    } else if mark.provenance.is_none() {
        // Without a commit of its own pglogical would confirm this position before what it has waited for is on disk.
        // SAFETY: a variable of this process, which only pglogical reads here.
        unsafe { pg_sys::XactLastCommitEnd = progress::durable_at() };
    }
    transaction::with_current(|current| {
        (current.mark, current.is_duplicate) = (Some(mark), is_duplicate)
    });
    // These are only in WAL that 0.2.0 has written.
    if let Some(rows) = skipped.filter(|_| !is_duplicate) {
        let queue = own_function(c"queue_rows", &[pg_sys::TEXTOID]);
        // SAFETY: the function takes one text.
        unsafe { call_with(queue, &[crate::pg::text_datum(rows)]) };
        crate::pg::next_command();
    }
}
