//! Decides whether a replicated change may replace the row that it has found. Knows nothing of PostgreSQL.

/// A transaction's commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commit {
    /// Microseconds since 2000, by the clock of its node.
    pub at: i64,
    /// Its replication origin on this node; 0 for a local transaction.
    pub origin: u16,
}

/// What is known of the commit that wrote the local row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Age {
    Exact(Commit),
    /// At this time or earlier.
    NotAfter(i64),
    Unknown,
}

/// What happens to the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Apply,
    /// The nodes may decide differently, so the agents must compare the row.
    ApplyAndLog,
    KeepLocal,
}

/// The later commit wins. Changes of one stream arrive in their true order, whatever their times are.
pub fn decide(local: Age, remote: Commit) -> Verdict {
    match local {
        Age::Exact(local) if local.origin == remote.origin => Verdict::Apply,
        Age::Exact(Commit { at, .. }) | Age::NotAfter(at) if at < remote.at => Verdict::Apply,
        Age::Exact(local) if local.at > remote.at => Verdict::KeepLocal,
        Age::Exact(_) | Age::NotAfter(_) | Age::Unknown => Verdict::ApplyAndLog,
    }
}

/// A transaction takes its commit time a moment before it takes its place in the WAL, microseconds.
const COMMIT_US_MAX: i64 = 100_000;

/// Is it certain that the author of a change had the local row version? `horizon`: it had all commits before that time.
pub fn was_known(local: Age, remote: Commit, horizon: Option<i64>) -> bool {
    match local {
        Age::Exact(local) if local.origin == remote.origin => true,
        Age::Exact(Commit { at, .. }) | Age::NotAfter(at) => {
            at < remote.at
                && horizon.is_some_and(|horizon| at < horizon.saturating_sub(COMMIT_US_MAX))
        }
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

    #[test]
    fn an_author_had_its_own_rows_and_those_before_its_horizon() {
        let (remote, horizon) = (
            Commit {
                at: 9_000_000,
                origin: 1,
            },
            Some(5_000_000),
        );
        let of = |origin, at| Age::Exact(Commit { at, origin });
        assert!(was_known(of(1, 8_000_000), remote, None));
        assert!(was_known(of(2, 4_000_000), remote, horizon));
        assert!(!was_known(of(2, 4_000_000), remote, None));
        assert!(!was_known(of(2, 4_999_999), remote, horizon));
        assert!(!was_known(of(0, 9_500_000), remote, Some(20_000_000)));
        assert!(!was_known(Age::Unknown, remote, horizon));
    }

    const REMOTE: Commit = Commit { at: 100, origin: 1 };

    fn exact(at: i64, origin: u16) -> Age {
        Age::Exact(Commit { at, origin })
    }

    #[test]
    fn the_later_commit_wins() {
        for origin in [0, 2] {
            assert_eq!(decide(exact(99, origin), REMOTE), Verdict::Apply);
            assert_eq!(decide(exact(101, origin), REMOTE), Verdict::KeepLocal);
        }
        assert_eq!(decide(Age::NotAfter(99), REMOTE), Verdict::Apply);
    }

    #[test]
    fn a_stream_never_conflicts_with_itself() {
        assert_eq!(decide(exact(101, REMOTE.origin), REMOTE), Verdict::Apply);
    }

    #[test]
    fn ties_and_unknown_ages_are_logged() {
        for age in [
            exact(100, 0),
            Age::NotAfter(100),
            Age::NotAfter(101),
            Age::Unknown,
        ] {
            assert_eq!(decide(age, REMOTE), Verdict::ApplyAndLog);
        }
    }

    #[test]
    fn an_id_is_ambiguous_once_it_is_assigned_again() {
        assert!(!is_reused(700, 800));
        assert!(!is_reused(700, (1 << 32) + 700));
        assert!(is_reused(700, (1 << 32) + 701));
    }
}
