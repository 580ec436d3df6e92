//! Keeps at most one keepalive unanswered, unless commits wait for the subscriber.
//!
//! PostgreSQL sends one after each flush of the WAL, also for what this node has applied, and each wakes a receiver and an apply
//! worker. No position is lost by dropping some: the subscriber's reply wakes the sender, which then sends the newest.

use crate::mesh::flow::now_us;
use crate::mesh::wire::{self, ConfirmationLevel};
use pgrx::pg_sys;

/// A subscriber may have a reason not to confirm a position.
const REPLY_MAX_US: u64 = 1_000_000;

/// The last keepalive that was sent.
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
        asks_for_reply
            || demand != Some(ConfirmationLevel::Nothing)
            || self.advance(position, answered, now_us())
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
}
