//! Keeps at most one keepalive unanswered, unless commits wait for the subscriber to apply them.
//!
//! PostgreSQL sends one after each flush of the WAL, also for what this node has applied, and each wakes a receiver and an apply
//! worker. No position is lost by dropping some: the subscriber's reply wakes the sender, which then sends the newest.

use crate::mesh::flow::now_us;
use crate::mesh::wire::{self, ConfirmationLevel};
use pgrx::pg_sys;

/// A subscriber may have a reason not to confirm a position.
const REPLY_MAX_US: u64 = 1_000_000;

/// The last message that the subscriber will answer.
#[derive(Default)]
pub struct Keepalives {
    position: u64,
    sent_at_us: u64,
}

impl Keepalives {
    /// Returns whether this control message is sent.
    pub fn admit(&mut self, message: &[u8], demand: Option<ConfirmationLevel>) -> bool {
        let Some((position, _)) = wire::parse_keepalive(message) else {
            return true;
        };
        // SAFETY: only this process writes its `WalSnd`.
        let answered = unsafe { pg_sys::MyWalSnd.as_ref() }.map_or(u64::MAX, |it| it.write);
        let asks_for_reply = message.ends_with(&[1]);
        let may_drop = matches!(
            demand,
            Some(ConfirmationLevel::Nothing | ConfirmationLevel::Stored)
        );
        asks_for_reply || !may_drop || self.advance(position, answered, now_us())
    }

    /// A commit that waits for its copy is answered as soon as it is stored, so no keepalive needs to follow it.
    pub fn note_commit(&mut self, end: u64, demand: Option<ConfirmationLevel>) {
        if demand == Some(ConfirmationLevel::Stored) {
            (self.position, self.sent_at_us) = (end, now_us());
        }
    }

    fn advance(&mut self, position: u64, answered: u64, now: u64) -> bool {
        let is_due = answered >= self.position || now >= self.sent_at_us + REPLY_MAX_US;
        if is_due {
            (self.position, self.sent_at_us) = (position, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_keepalive_follows_a_reply_or_a_second_without_one() {
        let mut keepalives = Keepalives::default();
        assert!(keepalives.advance(10, 0, 1));
        assert!(!keepalives.advance(20, 9, 2));
        assert!(keepalives.advance(30, 10, 3));
        assert!(!keepalives.advance(40, 10, REPLY_MAX_US));
        assert!(keepalives.advance(40, 10, REPLY_MAX_US + 3));
    }

    #[test]
    fn only_a_commit_that_waits_for_its_copy_replaces_a_keepalive() {
        let (mut keepalives, now) = (Keepalives::default(), now_us());
        keepalives.note_commit(10, Some(ConfirmationLevel::Stored));
        assert!(!keepalives.advance(20, 9, now));
        assert!(keepalives.advance(20, 10, now));
        keepalives.note_commit(30, Some(ConfirmationLevel::Nothing));
        assert!(keepalives.advance(40, 20, now));
    }
}
