//! Tracks a peer's last commits. A peer that falls silent isn't absent until they are applied, or this node would overwrite them.

use crate::{Millis, Position, SILENCE_MAX_MS};

/// Nobody waits for a stream that has a fault, once it has applied nothing for this long.
pub const STALL_MAX_MS: Millis = 10_000;

#[derive(Default, Clone, Copy)]
pub(crate) struct Backlog {
    /// The position in the peer's last heartbeat.
    pub(crate) announced: Position,
    received: Position,
    /// When commits from before that heartbeat last arrived. A server that shuts down still sends them after its lock worker has ended.
    received_at: Millis,
    visible: Position,
    applied_at: Millis,
    /// What had arrived when the peer's silence reached its limit. A peer that only refuses the locks keeps sending more.
    due: Position,
}

impl Backlog {
    pub(crate) fn track(&mut self, (received, visible): (Position, Position), now: Millis) {
        if received > self.received && self.received < self.announced {
            self.received_at = now;
        }
        if visible > self.visible {
            self.applied_at = now;
        }
        (self.received, self.visible) = (received, visible);
        self.due = self.due.min(received);
    }

    /// Are commits of a peer that was last heard at this time still arriving, or being applied?
    /// One transaction can take any time, so a stream that stands still is awaited unless it `is_failing`.
    pub(crate) fn is_pending(&mut self, heard_at: Millis, is_failing: bool, now: Millis) -> bool {
        if now - heard_at.max(self.received_at) <= SILENCE_MAX_MS {
            self.due = self.received;
            return true;
        }
        let is_broken = is_failing && now - heard_at.max(self.applied_at) > STALL_MAX_MS;
        self.visible < self.due && !is_broken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a peer that announces position 100 at time 0 becomes absent. `stream` returns the received and the visible position.
    fn end_of(is_failing: bool, stream: fn(Millis) -> (Position, Position)) -> Option<Millis> {
        let mut backlog = Backlog {
            announced: 100,
            ..Backlog::default()
        };
        (0..60_000).step_by(100).find(|now| {
            backlog.track(stream(*now), *now);
            !backlog.is_pending(0, is_failing, *now)
        })
    }

    #[test]
    fn a_silent_peer_is_awaited_only_while_its_last_commits_can_be_applied() {
        // Nothing arrives, as in a partition.
        assert_eq!(end_of(false, |_| (50, 50)), Some(2_600));
        // They have arrived, and take 30 s to apply, with restarts of the worker.
        assert_eq!(end_of(true, |now| (100, now / 300)), Some(30_000));
        // One transaction takes 30 s.
        assert_eq!(end_of(false, |now| (100, now / 30_000 * 100)), Some(30_000));
        // They take 20 s to arrive, and later commits follow without end.
        assert_eq!(end_of(false, |now| (now / 200, now / 200)), Some(22_600));
        // The stream counts as broken after 5 s.
        assert_eq!(
            end_of(false, |now| (if now < 5_000 { 100 } else { 0 }, 50)),
            Some(5_000)
        );
        // The apply worker keeps failing.
        assert_eq!(end_of(true, |_| (100, 50)), Some(10_100));
    }
}
