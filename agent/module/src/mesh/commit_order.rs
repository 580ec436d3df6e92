//! The commits whose time is not later than that of an earlier commit in their node's WAL. Knows nothing of PostgreSQL.
//!
//! PostgreSQL reads the clock before it writes a commit, and a clock can be set back. For all other commits, times tell the order.

use super::rule::Commit;

/// A commit with its end in its node's WAL, and the greatest values that were noted up to it.
#[derive(Clone, Copy)]
struct Entry {
    commit: Commit,
    position: u64,
    furthest: u64,
    latest: i64,
}

/// The last `N` entries.
#[derive(Clone, Copy)]
struct Ring<const N: usize> {
    entries: [Entry; N],
    count: usize,
}

impl<const N: usize> Ring<N> {
    const EMPTY: Self = Ring {
        entries: [Entry {
            commit: Commit { at: 0, origin: 0 },
            position: 0,
            furthest: 0,
            latest: 0,
        }; N],
        count: 0,
    };

    fn push(&mut self, entry: Entry) {
        self.entries[self.count % N] = entry;
        self.count += 1;
    }

    fn newest_first(&self) -> impl Iterator<Item = &Entry> {
        (self.count.saturating_sub(N)..self.count)
            .rev()
            .map(|index| &self.entries[index % N])
    }
}

/// How many sessions can overtake one that has written its commit, but not noted it yet.
const RECENT_MAX: usize = 2048;

/// Keeps `N` backdated commits.
#[derive(Clone, Copy)]
pub struct CommitOrder<const N: usize> {
    /// This node's commits, in the order in which their sessions have noted them.
    recent: Ring<RECENT_MAX>,
    backdated: Ring<N>,
    /// The furthest position among this node's backdated commits.
    own_furthest: u64,
}

impl<const N: usize> CommitOrder<N> {
    pub const EMPTY: Self = CommitOrder {
        recent: Ring::EMPTY,
        backdated: Ring::EMPTY,
        own_furthest: 0,
    };

    /// Notes a commit of this node. `before` is the latest time among those that were never noted. Returns the furthest
    /// position of a backdated one.
    pub fn note_own(&mut self, at: i64, position: u64, before: i64) -> u64 {
        let (mut earlier, mut overtaken) = (before, Vec::new());
        for other in self.recent.newest_first() {
            if other.furthest < position {
                earlier = earlier.max(other.latest);
                break;
            } else if other.position < position {
                earlier = earlier.max(other.commit.at);
            } else if other.commit.at <= at {
                overtaken.push((other.commit, other.position));
            }
        }
        let commit = Commit { at, origin: 0 };
        let last = self.recent.newest_first().next();
        let (furthest, latest) = last.map_or((position, at), |it| {
            (it.furthest.max(position), it.latest.max(at))
        });
        self.recent.push(Entry {
            commit,
            position,
            furthest,
            latest,
        });
        for (commit, position) in overtaken
            .into_iter()
            .chain((at <= earlier).then_some((commit, position)))
        {
            self.own_furthest = self.own_furthest.max(position);
            self.backdated.push(Entry {
                commit,
                position,
                furthest: self.own_furthest,
                latest,
            });
        }
        self.own_furthest
    }

    /// Notes a backdated commit of another node. Those arrive in their order.
    pub fn note_backdated(&mut self, commit: Commit, position: u64) {
        self.backdated.push(Entry {
            commit,
            position,
            furthest: position,
            latest: commit.at,
        });
    }

    /// Is this a backdated commit behind `position`? `None` if there were too many to keep all.
    pub fn follows(&self, commit: Commit, position: u64) -> Option<bool> {
        for entry in self
            .backdated
            .newest_first()
            .filter(|entry| entry.commit.origin == commit.origin)
        {
            if entry.furthest <= position {
                return Some(false);
            } else if entry.commit == commit && entry.position > position {
                return Some(true);
            }
        }
        (self.backdated.count <= N).then_some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All orders in which sessions can note five commits, whose times are not those of their positions.
    #[test]
    fn a_commit_is_seen_exactly_up_to_a_position() {
        let times = [10, 30, 20, 25, 40];
        for code in 0..120 {
            let (mut left, mut code, mut order) =
                (vec![0, 1, 2, 3, 4], code, CommitOrder::<16>::EMPTY);
            while !left.is_empty() {
                let count = left.len();
                let index: usize = left.remove(code % count);
                code /= count;
                order.note_own(times[index], index as u64 + 1, 0);
            }
            for seen in 1..=times.len() {
                let until = *times[..seen].iter().max().unwrap();
                for (index, at) in times.into_iter().enumerate() {
                    let follows = order
                        .follows(Commit { at, origin: 0 }, seen as u64)
                        .unwrap();
                    assert_eq!(at <= until && !follows, index < seen, "{at} at {seen}");
                }
            }
        }
    }

    #[test]
    fn what_was_not_kept_is_unknown() {
        let mut order = CommitOrder::<2>::EMPTY;
        (1..=3).for_each(|index| _ = order.note_own(index, index as u64, 100));
        let follows = |at, position| order.follows(Commit { at, origin: 0 }, position);
        assert_eq!(
            [follows(1, 0), follows(3, 0), follows(1, 2)],
            [None, Some(true), Some(false)]
        );
    }
}
