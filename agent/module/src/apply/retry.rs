//! Decides whether an error is the fault of a row, or its transaction is tried again. Knows nothing of PostgreSQL.

/// Resources, another session's lock, a server that stops, the disk, and corrupted data or indexes.
const OF_THE_SERVER: [&str; 6] = ["53", "55P03", "57P", "58", "XX001", "XX002"];

/// Deadlocks, objects in use and cancellations.
const OF_OTHER_SESSIONS: [&str; 3] = ["40", "55006", "57014"];

/// A user's trigger can raise these codes itself, each time. After so many failures that counts as the row's fault.
const RAISED_FAILURES_MAX: u32 = 3;

/// The number of a transaction's deadlocks that are retried without a pause.
const QUICK_RETRIES_MAX: u32 = 20;

/// The number of quick retries after faults: one for a row, one for a deferrable index, and one for a deferred trigger.
const QUICK_FAULTS_MAX: u32 = 3;

/// A schema change that waits for an index, or for earlier changes.
const WAITING: [&str; 2] = ["55000", "PGAA2"];

fn is_in(sqlstate: &str, classes: &[&str]) -> bool {
    classes.iter().any(|class| sqlstate.starts_with(class))
}

/// How often workers have failed at one transaction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Failures {
    pub total: u32,
    /// The failures that the transaction itself has caused.
    faults: u32,
    /// The faults at its commit, where an error names no row.
    commit_faults: u32,
}

impl Failures {
    pub const NONE: Failures = Failures {
        total: 0,
        faults: 0,
        commit_faults: 0,
    };

    /// Counts another error.
    #[must_use]
    pub fn with_error(self, sqlstate: &str, is_raised: bool, at_commit: bool) -> Failures {
        let is_fault =
            self.refuses_row(sqlstate, is_raised) && (at_commit || !is_in(sqlstate, &WAITING));
        Failures {
            total: self.total.saturating_add(1),
            faults: self.faults.saturating_add(is_fault.into()),
            commit_faults: self
                .commit_faults
                .saturating_add((is_fault && at_commit).into()),
        }
    }

    /// Must deferrable indexes be checked while their rows can still be refused?
    pub fn checks_indexes_early(self) -> bool {
        self.commit_faults >= 1
    }

    /// Whether deferred triggers fire early.
    pub fn fires_triggers_early(self) -> bool {
        self.commit_faults >= 2
    }

    /// Does the transaction continue without a row that has met this error? `is_raised`: by PL/pgSQL's `RAISE`.
    pub fn refuses_row(self, sqlstate: &str, is_raised: bool) -> bool {
        !is_in(sqlstate, &OF_THE_SERVER)
            && (!is_in(sqlstate, &OF_OTHER_SESSIONS)
                || is_raised && self.total >= RAISED_FAILURES_MAX)
    }

    /// Does the next worker start at once, because it may get further than this one? This error is counted already.
    pub fn retries_at_once(self, sqlstate: &str) -> bool {
        if is_in(sqlstate, &OF_OTHER_SESSIONS) {
            return self.total <= QUICK_RETRIES_MAX;
        }
        self.faults <= QUICK_FAULTS_MAX
            && !is_in(sqlstate, &OF_THE_SERVER)
            && !is_in(sqlstate, &WAITING)
    }
}

/// Has the row met another one in a unique index or an exclusion constraint?
pub fn is_collision(sqlstate: &str) -> bool {
    ["23505", "23P01"].contains(&sqlstate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(times: u32, sqlstate: &str, at_commit: bool) -> Failures {
        (0..times).fold(Failures::NONE, |all, _| {
            all.with_error(sqlstate, false, at_commit)
        })
    }

    #[test]
    fn a_row_is_refused_only_for_its_own_fault() {
        for sqlstate in [
            "23505", "23P01", "23514", "P0001", "42P01", "42703", "22P02", "XX000",
        ] {
            assert!(Failures::NONE.refuses_row(sqlstate, false), "{sqlstate}");
        }
        for sqlstate in [
            "53100", "55P03", "57P01", "58030", "XX001", "40P01", "57014",
        ] {
            let failures = after(100, sqlstate, true);
            assert!(!failures.refuses_row(sqlstate, false), "{sqlstate}");
            assert!(!failures.checks_indexes_early(), "{sqlstate}");
        }
        let raised = [2, 3].map(|times| after(times, "40001", false).refuses_row("40001", true));
        assert_eq!(raised, [false, true]);
    }

    #[test]
    fn only_a_failed_commit_makes_deferred_checks_early() {
        assert!(!after(100, "23514", false).checks_indexes_early());
        let once = after(1, "23505", true);
        assert!(once.checks_indexes_early() && !once.fires_triggers_early());
    }

    #[test]
    fn a_lasting_failure_is_retried_slowly() {
        let is_quick = |times, sqlstate| after(times, sqlstate, false).retries_at_once(sqlstate);
        assert!(is_quick(1, "23514") && is_quick(10, "40P01"));
        assert!(!is_quick(4, "42P07") && !is_quick(100, "40P01"));
        assert!(!is_quick(1, "55P03") && !is_quick(1, "PGAA2"));
    }
}
