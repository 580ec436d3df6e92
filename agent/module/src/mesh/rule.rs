//! Decides whether a replicated change may replace the row that it has found. Knows nothing of PostgreSQL.

/// A transaction's commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// Microseconds since 2000, by the clock of its node.
    pub at: i64,
    /// The replication origin on this node; 0 for a local transaction.
    pub origin: u16,
}

/// The commit that wrote the local row, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Age {
    Exact(Commit),
    /// The row was written at this time or earlier.
    NotAfter(i64),
    Unknown,
}

/// A replicated change of one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Insert,
    Update,
    Delete,
}

/// The resolution of a conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    pub applies: bool,
    /// Does it get a row in `pgaa.conflict_history`?
    pub is_recorded: bool,
    /// May the nodes differ afterwards, so that the agents must compare the row?
    pub is_queued: bool,
    /// Had neither author seen the other's write? `None` if that is unknown.
    pub concurrent: Option<bool>,
}

/// A change replaces what its author had seen, whatever the times are. Otherwise the later commit wins.
pub fn resolve_conflict(
    action: Action,
    local: Age,
    was_seen: Option<bool>,
    remote: Commit,
) -> Verdict {
    let (is_older, is_newer, origin) = match local {
        Age::Exact(it) => (it.at < remote.at, it.at > remote.at, Some(it.origin)),
        Age::NotAfter(at) => (at < remote.at, false, None),
        Age::Unknown => (false, false, None),
    };
    // An author who has a row doesn't insert its key.
    let is_plain = action != Action::Insert && (is_older || origin == Some(remote.origin));
    let is_recorded = was_seen.map_or(!is_plain, |was_seen| !was_seen);
    // This node wrote its own row before the change arrived, and after that was committed.
    let by_time = (is_newer && origin == Some(0)).then_some(true);
    // All nodes take the later of two updates by themselves.
    let has_lost_update = action == Action::Update && is_newer && was_seen == Some(false);
    Verdict {
        applies: was_seen == Some(true) || !is_newer,
        is_recorded,
        is_queued: !is_plain && !has_lost_update || is_recorded && action == Action::Delete,
        concurrent: was_seen.map(|was_seen| !was_seen).or(by_time),
    }
}

/// The rows that a join copies have a commit time before this one.
const COPIED_BEFORE_US: i64 = 2 * 86_400_000_000;

/// Is the row version older than this node's part in the mesh? If it has met a conflict, other nodes see that.
pub fn is_ancient(local: Age, remote: Commit) -> bool {
    match local {
        Age::Exact(commit) => commit.at < COPIED_BEFORE_US,
        Age::NotAfter(at) => at < remote.at,
        Age::Unknown => false,
    }
}

/// Has this 32-bit transaction ID been assigned more than once? `next` is the next 64-bit ID.
pub fn is_reused(xid: u32, next: u64) -> bool {
    u64::from(xid) + (1 << 32) < next
}

#[cfg(test)]
mod tests {
    use super::*;

    const REMOTE: Commit = Commit { at: 100, origin: 1 };

    fn exact(at: i64, origin: u16) -> Age {
        Age::Exact(Commit { at, origin })
    }

    /// Whether it is applied, recorded and queued.
    fn outcome(action: Action, local: Age, was_seen: Option<bool>) -> [bool; 3] {
        let verdict = resolve_conflict(action, local, was_seen, REMOTE);
        [verdict.applies, verdict.is_recorded, verdict.is_queued]
    }

    #[test]
    fn what_the_author_had_seen_is_replaced_without_a_record() {
        for action in [Action::Update, Action::Delete] {
            assert_eq!(
                outcome(action, exact(99, 2), Some(true)),
                [true, false, false]
            );
            assert_eq!(
                outcome(action, exact(101, 1), Some(true)),
                [true, false, false]
            );
            assert_eq!(
                outcome(action, exact(101, 2), Some(true)),
                [true, false, true]
            );
        }
        assert_eq!(
            outcome(Action::Insert, exact(99, 2), Some(true)),
            [true, false, true]
        );
    }

    #[test]
    fn of_concurrent_writes_the_later_wins_and_each_is_recorded() {
        for action in [Action::Insert, Action::Update, Action::Delete] {
            let is_queued = action != Action::Update;
            assert_eq!(
                outcome(action, exact(99, 0), Some(false)),
                [true, true, is_queued]
            );
            assert_eq!(outcome(action, exact(100, 0), Some(false)), [true; 3]);
            assert_eq!(
                outcome(action, exact(101, 2), Some(false)),
                [false, true, is_queued]
            );
        }
    }

    #[test]
    fn without_knowledge_only_an_older_row_is_routine() {
        for age in [exact(99, 0), Age::NotAfter(99)] {
            assert_eq!(outcome(Action::Update, age, None), [true, false, false]);
            assert_eq!(outcome(Action::Insert, age, None), [true; 3]);
        }
        for age in [exact(100, 0), Age::NotAfter(101), Age::Unknown] {
            assert_eq!(outcome(Action::Update, age, None), [true; 3]);
        }
        assert_eq!(
            outcome(Action::Delete, exact(101, 2), None),
            [false, true, true]
        );
    }

    #[test]
    fn an_id_is_ambiguous_once_it_is_assigned_again() {
        assert!(!is_reused(700, 800));
        assert!(!is_reused(700, (1 << 32) + 700));
        assert!(is_reused(700, (1 << 32) + 701));
    }
}
