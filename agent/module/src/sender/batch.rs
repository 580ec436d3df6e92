//! Sends the rows of a transaction in batches.
//!
//! PostgreSQL flushes each message of an output plug-in. So each row is a TLS record, a system call, and a wake-up of the
//! apply worker.

use crate::mesh::wire::PAYLOAD;
use crate::pg::client::{Methods, PqCommMethods};
use std::cell::Cell;
use std::ffi::{c_char, c_int};

/// The size of a batch. It must fit into the 8 kB that libpq has free when it reads a TLS record.
///
/// This avoids a defect of pglogical, which would not notice that the rest of a longer record is still unread.
const BATCH_BYTES: usize = 8000;

/// The header size of a `CopyData` message.
const HEADER_BYTES: usize = 5;

static mut SOCKET: *const Methods = std::ptr::null();

thread_local! {
    /// The bytes in the send buffer that wait for the rest of their transaction.
    static HELD_BYTES: Cell<usize> = const { Cell::new(0) };
    static HOLDS_COMMITS: Cell<bool> = const { Cell::new(false) };
    static IS_STREAMING: Cell<bool> = const { Cell::new(false) };
}

pub fn install() {
    // SAFETY: variables of this process. Both tables live as long as it does.
    unsafe {
        SOCKET = PqCommMethods;
        PqCommMethods = Box::leak(Box::new(Methods {
            flush_if_writable,
            is_send_pending,
            putmessage,
            putmessage_noblock,
            ..*SOCKET
        }));
    }
}

/// Has the current command sent a part of a stream? Only `START_REPLICATION` sends without blocking.
pub fn is_streaming() -> bool {
    IS_STREAMING.get()
}

/// Lets a commit wait for the next transactions. The caller must [`release_held`] it before the sender waits.
pub fn hold_commits(holds: bool) {
    HOLDS_COMMITS.set(holds);
}

/// Sends what is held. The sender notices a full or broken socket when it flushes next.
pub fn release_held() {
    if HELD_BYTES.replace(0) > 0 {
        // SAFETY: as the sender itself does between two records.
        unsafe { ((*SOCKET).flush_if_writable)() };
    }
}

unsafe extern "C-unwind" fn putmessage(
    kind: c_char,
    message: *const c_char,
    length: usize,
) -> c_int {
    HELD_BYTES.set(0);
    // ReadyForQuery
    if kind as u8 == b'Z' {
        IS_STREAMING.set(false);
        HOLDS_COMMITS.set(false);
    }
    // SAFETY: passes the call on.
    unsafe { ((*SOCKET).putmessage)(kind, message, length) }
}

/// Is it a message of pglogical that a flush will follow soon?
fn can_wait(kind: u8, message: &[u8]) -> bool {
    kind == b'd'
        && message.first() == Some(&b'w')
        && message.get(PAYLOAD).is_some_and(|action| {
            b"BORIUD".contains(action) || *action == b'C' && HOLDS_COMMITS.get()
        })
}

unsafe extern "C-unwind" fn putmessage_noblock(
    kind: c_char,
    message: *const c_char,
    length: usize,
) {
    // SAFETY: the caller passes `length` bytes. This frame owns nothing, so an error may jump over it.
    unsafe {
        IS_STREAMING.set(true);
        let mut holds = length > 0
            && can_wait(
                kind as u8,
                std::slice::from_raw_parts(message.cast(), length),
            );
        let (mut held, size) = (HELD_BYTES.replace(0), HEADER_BYTES + length);
        if held == 0 || held + size > BATCH_BYTES {
            // If the socket is full or broken, the caller must find that out.
            holds &= ((*SOCKET).flush_if_writable)() == 0 && !((*SOCKET).is_send_pending)();
            held = 0;
        }
        ((*SOCKET).putmessage_noblock)(kind, message, length);
        HELD_BYTES.set(if holds && size < BATCH_BYTES {
            held + size
        } else {
            0
        });
    }
}

/// The sender calls it in each of its loops.
unsafe extern "C-unwind" fn flush_if_writable() -> c_int {
    if IS_STREAMING.get() {
        super::flow::tick();
    }
    match HELD_BYTES.get() {
        // SAFETY: passes the call on.
        0 => unsafe { ((*SOCKET).flush_if_writable)() },
        _ => 0,
    }
}

unsafe extern "C-unwind" fn is_send_pending() -> bool {
    // SAFETY: passes the call on.
    HELD_BYTES.get() == 0 && unsafe { ((*SOCKET).is_send_pending)() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keepalives_are_never_held_and_commits_only_on_request() {
        let data = |action: u8| [&[b'w'; PAYLOAD][..], &[action]].concat();
        assert!(can_wait(b'd', &data(b'I')));
        assert!(!can_wait(b'd', &data(b'C')) && !can_wait(b'd', &data(b'S')));
        assert!(!can_wait(b'd', &[b'k'; 18]) && !can_wait(b'E', &data(b'I')));
        hold_commits(true);
        assert!(can_wait(b'd', &data(b'C')) && !can_wait(b'd', &[b'k'; 18]));
    }
}
