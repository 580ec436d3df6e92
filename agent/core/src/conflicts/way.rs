//! What is done about a transaction of another node that can't be applied here.
//!
//! The cause hardly matters: whatever the transaction has changed is compared on all nodes afterwards,
//! and the row check makes them equal. Must not know how a transaction is read or left behind.

use crate::policy::ConflictResolution;
use crate::schema::order::{ChangeOrder, Diverged};

/// Attempts at a transaction that deadlocks or is cancelled.
const TRIES_MAX: u32 = 4;

/// The SQLSTATE of a schema change that waits for earlier ones, which have not come from their author.
pub const EARLIER_MISSING: &str = "PGAA2";

/// What is known of a transaction that can't be applied.
#[derive(Debug, Clone, Copy)]
pub struct StuckTransaction<'a> {
    /// SQLSTATE of the error.
    pub sqlstate: &'a str,
    /// How often it has failed.
    pub times: u32,
    /// Which row wins in a conflict.
    pub policy: ConflictResolution,
    /// Was it written before its node ran a schema change that is here already?
    pub late: bool,
    /// Is a unique index being created here concurrently? pglogical can't read it before it is ready.
    pub index_unfinished: bool,
    /// Does it change the schema, or anything else of the mesh itself? `false` before it was read.
    pub changes_schema: bool,
    /// How its schema changes relate to those that were run here; `None` without any, and before it was read.
    pub order: Option<ChangeOrder>,
    /// Are rows left to the row check if it is skipped? `false` before it was read.
    pub changes_rows: bool,
}

impl StuckTransaction<'_> {
    /// Was it written for the schema that is here? Then only a constraint or a trigger refuses some of its rows.
    #[must_use]
    pub fn fits_schema(&self) -> bool {
        !self.late && (self.sqlstate.starts_with("23") || self.sqlstate.starts_with("P0"))
    }
}

/// What is done, and why it isn't skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StuckRemedy {
    /// The apply worker tries it again.
    TryAgain(&'static str),
    /// Its rows are queued for comparison, and the stream continues behind it.
    GoPast,
    /// Nothing, until a person decides.
    AskPerson(&'static str),
    /// Schema changes of the two nodes conflict, and one of them is resynchronised.
    Resynchronise(Diverged),
}

impl StuckRemedy {
    /// Why the transaction isn't skipped; `None` where it is.
    #[must_use]
    pub fn why_not(self) -> Option<&'static str> {
        match self {
            StuckRemedy::GoPast => None,
            StuckRemedy::TryAgain(why) | StuckRemedy::AskPerson(why) => Some(why),
            StuckRemedy::Resynchronise(Diverged::Provider) => {
                Some("its node was cut off when it changed the schema, and is resynchronised")
            }
            StuckRemedy::Resynchronise(Diverged::Subscriber) => Some(
                "it conflicts with a schema change that its node didn't know, and this node is resynchronised",
            ),
        }
    }
}

/// Decides it.
#[must_use]
pub fn way(obstacle: &StuckTransaction<'_>) -> StuckRemedy {
    if let Some(diverged) = obstacle.order.and_then(ChangeOrder::diverged)
        && fails_for_good(obstacle)
    {
        return StuckRemedy::Resynchronise(diverged);
    }
    if obstacle.changes_schema {
        return StuckRemedy::TryAgain(
            "it changes the schema, and such a transaction is never skipped",
        );
    }
    if lacks_structure(obstacle.sqlstate) && !obstacle.late && obstacle.times == 1 {
        return StuckRemedy::TryAgain("the schema change that it needs may have arrived meanwhile");
    }
    if passes(obstacle.sqlstate, obstacle.times) {
        return StuckRemedy::TryAgain("the cause may pass");
    }
    if is_damaged(obstacle.sqlstate) && obstacle.index_unfinished {
        return StuckRemedy::TryAgain(
            "a unique index is being created here, and the rows wait until it is ready",
        );
    }
    if is_damaged(obstacle.sqlstate) {
        return StuckRemedy::AskPerson("the server can't read its own data");
    }
    let asks = obstacle.policy == ConflictResolution::Error;
    if asks && obstacle.changes_rows && meets_another(obstacle.sqlstate) {
        return StuckRemedy::AskPerson(
            "cluster.conflict_resolution is error, so that a person decides",
        );
    }
    StuckRemedy::GoPast
}

/// Does a schema change fail for a reason that no waiting ends? 55000: it waits for an index that is being created.
fn fails_for_good(obstacle: &StuckTransaction<'_>) -> bool {
    let sqlstate = obstacle.sqlstate;
    let waits = passes(sqlstate, 0) || [EARLIER_MISSING, "55000"].contains(&sqlstate);
    obstacle.times > 1 && !waits && !is_damaged(sqlstate)
}

/// Is there a row here that the new one can't exist beside?
fn meets_another(sqlstate: &str) -> bool {
    ["23505", "23P01"].contains(&sqlstate)
}

/// May the same transaction succeed later? Resources (class 53), another session's lock (55P03), a server that stops (57P) and the disk (58)
/// have nothing to do with it. Transactions that met one another (40) and cancelled statements pass soon. Whoever
/// waited for a table that was dropped (XX000) finds the one that has its name now, or it is missing then, too.
pub(super) fn passes(sqlstate: &str, times: u32) -> bool {
    const SOON: [&str; 3] = ["40", "55006", "57014"];
    const LATER: [&str; 4] = ["53", "55P03", "57P", "58"];
    let is_in = |states: &[&str]| states.iter().any(|state| sqlstate.starts_with(state));
    is_in(&LATER) || (is_in(&SOON) && times < TRIES_MAX) || (sqlstate == "XX000" && times == 1)
}

/// Tables, columns, types or functions that aren't there, or are others.
fn lacks_structure(sqlstate: &str) -> bool {
    sqlstate.starts_with("42") || ["3F000", "55000"].contains(&sqlstate)
}

/// Corrupted data or index.
fn is_damaged(sqlstate: &str) -> bool {
    ["XX001", "XX002"].contains(&sqlstate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn obstacle(sqlstate: &str) -> StuckTransaction<'_> {
        StuckTransaction {
            sqlstate,
            times: 1,
            policy: ConflictResolution::LastUpdateWins,
            late: true,
            index_unfinished: false,
            changes_schema: false,
            order: None,
            changes_rows: true,
        }
    }

    #[test]
    fn a_node_is_resynchronised_only_for_a_change_out_of_order_that_keeps_failing() {
        let change = |sqlstate, times, order| StuckTransaction {
            times,
            changes_schema: true,
            order: Some(order),
            ..obstacle(sqlstate)
        };
        for (order, diverged) in [
            (ChangeOrder::Late, Diverged::Provider),
            (ChangeOrder::Overtaking, Diverged::Subscriber),
        ] {
            assert_eq!(
                way(&change("42701", 2, order)),
                StuckRemedy::Resynchronise(diverged)
            );
            assert!(is_retried(&change("42701", 1, order)));
            for waits in ["55P03", "40P01", "53100", "55000", "XX001", EARLIER_MISSING] {
                assert!(is_retried(&change(waits, 50, order)), "{waits}");
            }
        }
        assert!(is_retried(&change("42701", 50, ChangeOrder::Next)));
    }

    fn is_retried(obstacle: &StuckTransaction<'_>) -> bool {
        matches!(way(obstacle), StuckRemedy::TryAgain(_))
    }

    #[test]
    fn the_stream_goes_on_behind_whatever_a_transaction_itself_causes() {
        // Unique, exclusion, CHECK, NOT NULL, a trigger that raises, missing table and column, wrong type,
        // TRUNCATE of a table that others refer to, a deferrable index, pglogical's own errors.
        for sqlstate in [
            "23505", "23P01", "23514", "23502", "P0001", "42P01", "42703", "22P02", "0A000",
            "55000", "",
        ] {
            assert_eq!(way(&obstacle(sqlstate)), StuckRemedy::GoPast, "{sqlstate}");
        }
    }

    #[test]
    fn what_may_pass_by_itself_is_tried_again() {
        for sqlstate in [
            "40P01", "55P03", "53100", "57014", "57P01", "58030", "XX000",
        ] {
            assert!(is_retried(&obstacle(sqlstate)), "{sqlstate}");
        }
        let often = |sqlstate| StuckTransaction {
            times: TRIES_MAX,
            ..obstacle(sqlstate)
        };
        assert_eq!(
            way(&often("40P01")),
            StuckRemedy::GoPast,
            "a trigger may raise it"
        );
        assert_eq!(way(&often("XX000")), StuckRemedy::GoPast);
        assert!(is_retried(&often("53100")), "a full disk");
    }

    #[test]
    fn a_transaction_that_needs_a_schema_change_waits_for_it() {
        let arrived = |times| StuckTransaction {
            times,
            late: false,
            ..obstacle("42703")
        };
        assert!(is_retried(&arrived(1)));
        assert_eq!(way(&arrived(2)), StuckRemedy::GoPast);
    }

    #[test]
    fn a_schema_change_is_never_skipped() {
        let change = StuckTransaction {
            changes_schema: true,
            ..obstacle("42P07")
        };
        assert!(is_retried(&change));
    }

    #[test]
    fn a_person_decides_where_no_rule_does() {
        for (policy, sqlstate, asks) in [
            (ConflictResolution::ApplyRemote, "23505", false),
            (ConflictResolution::KeepLocal, "23505", false),
            (ConflictResolution::Error, "23505", true),
            (ConflictResolution::Error, "23P01", true),
            (ConflictResolution::Error, "23514", false),
        ] {
            let other = StuckTransaction {
                policy,
                ..obstacle(sqlstate)
            };
            let asked = matches!(way(&other), StuckRemedy::AskPerson(_));
            assert_eq!(asked, asks, "{policy:?} {sqlstate}");
            let emptying = StuckTransaction {
                changes_rows: false,
                ..other
            };
            assert_eq!(way(&emptying), StuckRemedy::GoPast, "{policy:?}");
        }
        assert!(matches!(way(&obstacle("XX002")), StuckRemedy::AskPerson(_)));
        let index_unfinished = true;
        let unfinished = StuckTransaction {
            index_unfinished,
            ..obstacle("XX001")
        };
        assert!(is_retried(&unfinished));
    }
}
