//! Computes how far a worker may confirm its stream. Knows nothing of PostgreSQL.

use std::collections::VecDeque;

/// How long a confirmation waits for a commit that covers it, microseconds. Heartbeats commit once a second.
const HOLD_US_MAX: u64 = 1_500_000;

#[derive(Debug, Default)]
pub struct Bound {
    /// The position that this node still knows after a crash.
    durable: u64,
    /// The positions of the origin whose commits may not be on disk yet.
    unflushed: VecDeque<u64>,
    /// The position that pglogical would confirm.
    flushed: u64,
    /// Since when that has been ahead of an unchanged `durable`.
    held_since: Option<i64>,
}

impl Bound {
    pub fn durable(&self) -> u64 {
        self.durable
    }

    pub fn raise(&mut self, position: u64) {
        if position > self.durable {
            (self.durable, self.held_since) = (position, None);
        }
    }

    /// Call it with the origin's position after each commit.
    pub fn note_commit(&mut self, position: u64) {
        if position > *self.unflushed.back().unwrap_or(&self.durable) {
            self.unflushed.push_back(position);
        }
    }

    /// Everything up to `flushed` is on disk. Returns the position to confirm.
    pub fn confirm(&mut self, flushed: u64, now: i64) -> u64 {
        self.flushed = flushed;
        while let Some(position) = self.unflushed.pop_front_if(|it| *it <= flushed) {
            self.raise(position);
        }
        self.held_since = self
            .held_since
            .or(Some(now))
            .filter(|_| flushed > self.durable);
        flushed.min(self.durable)
    }

    /// A position that has to be stored, because no commit has covered it in time.
    pub fn overdue_position(&self, now: i64) -> Option<u64> {
        (now.abs_diff(self.held_since?) >= HOLD_US_MAX).then_some(self.flushed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_positions_that_survive_a_crash_are_confirmed() {
        let mut bound = Bound::default();
        bound.raise(10);
        bound.note_commit(20);
        bound.note_commit(40);
        assert_eq!(
            [5, 15, 30, 50].map(|flushed| bound.confirm(flushed, 0)),
            [5, 10, 20, 40]
        );
        assert_eq!(
            [1_000_000, 2_000_000].map(|now| bound.overdue_position(now)),
            [None, Some(50)]
        );
        bound.raise(50);
        assert_eq!(
            (bound.confirm(50, 0), bound.overdue_position(9_000_000)),
            (50, None)
        );
    }
}
