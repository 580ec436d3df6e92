//! Decides whether an error is the fault of a row, or its transaction is tried again. Knows nothing of PostgreSQL.

/// Resources, another session's lock, a server that stops, the disk, and corrupted data or indexes.
const OF_THE_SERVER: [&str; 6] = ["53", "55P03", "57P", "58", "XX001", "XX002"];

/// Deadlocks, objects in use and cancellations. These normally pass, but a user's trigger can raise them each time.
const PASSING: [&str; 3] = ["40", "55006", "57014"];

/// After so many failures such an error counts as the row's.
const PASSING_FAILURES_MAX: u32 = 3;

/// A schema change that waits for an index, or for earlier changes.
const WAITING: [&str; 2] = ["55000", "PGAA2"];

/// From this many failures on, deferred constraints are checked before the commit, where an error names no row.
pub const CHECKS_EARLY_FROM: u32 = 2;

fn is_in(sqlstate: &str, classes: &[&str]) -> bool {
    classes.iter().any(|class| sqlstate.starts_with(class))
}

/// Does the transaction continue without a row that has raised this error? It has had `failures` before.
pub fn refuses_row(sqlstate: &str, failures: u32) -> bool {
    !is_in(sqlstate, &OF_THE_SERVER)
        && (!is_in(sqlstate, &PASSING) || failures >= PASSING_FAILURES_MAX)
}

/// Has the row met another one in a unique index or an exclusion constraint?
pub fn is_collision(sqlstate: &str) -> bool {
    ["23505", "23P01"].contains(&sqlstate)
}

/// Does the next worker start at once, because it will do more than this one? `failures` includes this error.
pub fn retries_at_once(sqlstate: &str, failures: u32) -> bool {
    failures <= CHECKS_EARLY_FROM && !is_in(sqlstate, &OF_THE_SERVER) && !is_in(sqlstate, &WAITING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_refused_only_for_its_own_fault() {
        for sqlstate in [
            "23505", "23P01", "23514", "P0001", "42P01", "42703", "22P02", "XX000",
        ] {
            assert!(refuses_row(sqlstate, 0), "{sqlstate}");
        }
        for sqlstate in ["53100", "55P03", "57P01", "58030", "XX001"] {
            assert!(!refuses_row(sqlstate, 100), "{sqlstate}");
        }
        assert!(!refuses_row("40P01", 2) && refuses_row("40P01", 3));
    }

    #[test]
    fn a_lasting_failure_is_retried_slowly() {
        assert!(retries_at_once("23514", 1) && retries_at_once("40P01", 2));
        assert!(!retries_at_once("42P07", 3));
        assert!(!retries_at_once("55P03", 1) && !retries_at_once("PGAA2", 1));
    }
}
