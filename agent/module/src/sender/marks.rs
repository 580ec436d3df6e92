//! Begins each transaction of a stream with a mark, and announces what the subscriber must have before a keepalive.

use super::keepalives::Keepalives;
use super::ledger::Ledger;
use super::{running, shutdown};
use crate::mesh::confirm::{self, Confirm};
use crate::mesh::mark::Mark;
use crate::mesh::record::CommitRecord;
use crate::mesh::wire::{self, ConfirmationLevel, PAYLOAD, Running};
use crate::pg::client::{Methods, PqCommMethods};
use pgrx::{pg_guard, pg_sys};
use std::cell::{Cell, RefCell};
use std::ffi::c_char;

/// The stream's state.
#[derive(Default)]
pub struct Stream {
    pub ledger: Ledger,
    /// The commit that is being decoded.
    pub commit: Option<CommitRecord>,
    /// Has it got its mark?
    pub is_sent: bool,
    /// The `BEGIN`, until the next message shows whether it has rows.
    begin: Option<Vec<u8>>,
    knows_mark_table: bool,
    /// The demand that was last sent to the subscriber.
    demand: Option<ConfirmationLevel>,
    keepalives: Keepalives,
}

static mut NEXT: *const Methods = std::ptr::null();

thread_local! {
    pub static STREAM: RefCell<Stream> = RefCell::default();
    /// Is the stream between a mark and its commit, or within a part of a running transaction? Then all messages pass
    /// unchanged.
    static IS_IN_TRANSACTION: Cell<bool> = const { Cell::new(false) };
    static HAS_STARTED: Cell<bool> = const { Cell::new(false) };
}

pub fn install(ledger: Ledger) {
    STREAM.with_borrow_mut(|stream| stream.ledger = ledger);
    // SAFETY: variables of this process. Both tables live as long as it does.
    unsafe {
        NEXT = PqCommMethods;
        PqCommMethods = Box::leak(Box::new(Methods {
            putmessage_noblock,
            ..*NEXT
        }));
    }
}

unsafe extern "C-unwind" fn putmessage_noblock(
    kind: c_char,
    message: *const c_char,
    length: usize,
) {
    // SAFETY: the caller passes `length` bytes. This frame owns nothing, so an error may jump over it.
    unsafe {
        if kind as u8 == b'd' && length > 0 {
            if !IS_IN_TRANSACTION.get() && !precede_message(message, length) {
                return;
            }
            let message = std::slice::from_raw_parts(message.cast(), length);
            running::note_message(message);
            match action_of(message) {
                Some(b'C' | Running::PAUSE) => IS_IN_TRANSACTION.set(false),
                Some(Running::RESUME) => IS_IN_TRANSACTION.set(true),
                Some(_) => shutdown::note_progress(),
                None => {}
            }
        }
        ((*NEXT).putmessage_noblock)(kind, message, length);
    }
}

fn action_of(message: &[u8]) -> Option<u8> {
    wire::payload(message).first().copied()
}

/// Sends what must come before a message. Returns whether that one is sent now.
#[pg_guard]
unsafe extern "C-unwind" fn precede_message(message: *const c_char, length: usize) -> bool {
    // SAFETY: the caller passes `length` bytes.
    let message = unsafe { std::slice::from_raw_parts(message.cast(), length) };
    let (demand, (added, passes)) =
        STREAM.with_borrow_mut(|stream| (stream.new_demand(), stream.precede(message)));
    for message in take_start_message().iter().chain(&demand).chain(&added) {
        let (start, length) = (message.as_ptr().cast(), message.len());
        // SAFETY: PostgreSQL copies the message. The closure owns nothing that an error would have to drop.
        unsafe {
            pg_sys::ffi::pg_guard_ffi_boundary(|| {
                ((*NEXT).putmessage_noblock)(b'd' as c_char, start, length)
            });
        }
    }
    passes
}

/// The message that precedes all others, once.
fn take_start_message() -> Option<Vec<u8>> {
    // SAFETY: only the process that has acquired a slot changes its position.
    let confirmed = unsafe { pg_sys::MyReplicationSlot.as_ref() }?
        .data
        .confirmed_flush;
    (!HAS_STARTED.replace(true)).then(|| wire::start_message(confirmed))
}

impl Stream {
    /// The message that says what commits wait for, if that has changed.
    fn new_demand(&mut self) -> Option<Vec<u8>> {
        let awaits_apply = self.demand == Some(ConfirmationLevel::SometimesApplied)
            || self.commit.is_some_and(|it| it.awaits_apply);
        let demand = match confirm::current_mode() {
            Confirm::Off if !super::is_named_standby() => ConfirmationLevel::Nothing,
            Confirm::Stored if awaits_apply => ConfirmationLevel::SometimesApplied,
            Confirm::Stored => ConfirmationLevel::Stored,
            Confirm::Off | Confirm::Applied => ConfirmationLevel::Applied,
        };
        (self.demand.replace(demand) != Some(demand)).then(|| demand.message())
    }

    fn precede(&mut self, message: &[u8]) -> (Vec<Vec<u8>>, bool) {
        match action_of(message) {
            Some(b'B') => {
                self.begin = Some(wire::data_message(&[&message[PAYLOAD..]]));
                (Vec::new(), false)
            }
            // The name of an origin means nothing on another node.
            Some(b'O') => (Vec::new(), false),
            Some(action) => (self.open(action != b'C').unwrap_or_default(), true),
            None if !self.keepalives.admit(message, self.demand) => (Vec::new(), false),
            None => (self.announce(message).unwrap_or_default(), true),
        }
    }

    fn open(&mut self, has_rows: bool) -> Option<Vec<Vec<u8>>> {
        let begin = self.begin.take()?;
        let Some(commit) = self.commit else {
            pgrx::error!("pglogical has sent a transaction outside of its commit record");
        };
        self.is_sent = true;
        self.keepalives.note_commit(commit.end, self.demand);
        IS_IN_TRANSACTION.set(true);
        let (mark, skipped) = self.ledger.mark(&commit, has_rows);
        Some(self.marked(begin, &mark, skipped.as_deref()))
    }

    fn announce(&mut self, message: &[u8]) -> Option<Vec<Vec<u8>>> {
        let (position, at) = wire::parse_keepalive(message)?;
        let mark = self.ledger.announcement(position)?;
        let [begin, commit] =
            wire::begin_and_commit(position..position, at, 0).map(|it| wire::data_message(&[&it]));
        let mut messages = self.marked(begin, &mark, None);
        messages.push(commit);
        Some(messages)
    }

    fn marked(&mut self, begin: Vec<u8>, mark: &Mark, skipped: Option<&[u8]>) -> Vec<Vec<u8>> {
        let table = (!std::mem::replace(&mut self.knows_mark_table, true)).then(wire::mark_table);
        [Some(begin), table, Some(wire::insert_mark(mark, skipped))]
            .into_iter()
            .flatten()
            .collect()
    }
}
