//! Explains why a stream stays stopped at a transaction, and who can end that.
//!
//! The server module continues past every row that fails by its own fault (`agent/module/src/apply/retry.rs`). This is about the rest.

use super::WorkerFailure;
use super::stuck::StuckReason;
use crate::schema::order::{ChangeOrder, Diverged};

/// The SQLSTATE of a schema change that waits for earlier ones, which have not come from their author.
pub const EARLIER_MISSING: &str = "PGAA2";

/// The SQLSTATE of a term that excludes a commit which this node can't undo.
const UNDO_FAILED: &str = "PGAA3";

/// `times` is how often it has failed, and `order` how its schema change relates to those that were run here.
#[must_use]
pub fn explain_failure(
    failure: &WorkerFailure,
    times: u32,
    order: Option<ChangeOrder>,
) -> StuckReason {
    let sqlstate = failure.sqlstate.as_str();
    let diverged = order
        .and_then(ChangeOrder::diverged)
        .or((sqlstate == UNDO_FAILED).then_some(Diverged::Subscriber))
        .filter(|_| times > 1 && is_lasting(sqlstate));
    let why = match diverged {
        Some(_) if sqlstate == UNDO_FAILED => {
            "it needs a late commit undone, so this node is resynchronised"
        }
        Some(Diverged::Provider) => {
            "its node was cut off when it changed the schema, and is resynchronised"
        }
        Some(Diverged::Subscriber) => {
            "it conflicts with a schema change that its node had not received, and this node is resynchronised"
        }
        None if failure.is_of_mesh() => {
            "it changes the schema, and such a transaction is never skipped"
        }
        None if is_damaged(sqlstate) => "the server can't read its own data",
        None if ["23505", "23P01"].contains(&sqlstate) => {
            "cluster.conflict_resolution is error, so that a person decides"
        }
        None => "the cause may be temporary",
    };
    StuckReason {
        why: why.to_owned(),
        diverged,
    }
}

/// Does a schema change fail for a reason that no waiting ends? 55000: it waits for an index that is being created.
fn is_lasting(sqlstate: &str) -> bool {
    !is_transient(sqlstate)
        && ![EARLIER_MISSING, "55000"].contains(&sqlstate)
        && !is_damaged(sqlstate)
}

/// Deadlocks, resources, locks, cancellations, a server that stops, and the disk.
pub(super) fn is_transient(sqlstate: &str) -> bool {
    ["40", "53", "55006", "55P03", "57014", "57P", "58"]
        .iter()
        .any(|class| sqlstate.starts_with(class))
}

/// Corrupted data or index.
fn is_damaged(sqlstate: &str) -> bool {
    ["XX001", "XX002"].contains(&sqlstate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(relation: &str, sqlstate: &str) -> WorkerFailure {
        let fields = serde_json::json!({
            "logged": 0, "subscription": 1, "stream_origin": 1, "message": "", "detail": "",
            "sqlstate": sqlstate, "relation": relation, "attempts": 3,
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_node_is_resynchronised_only_for_a_change_out_of_order_that_keeps_failing() {
        let diverged = |sqlstate, times, order| {
            explain_failure(&failure("pgaa.schema_change", sqlstate), times, Some(order)).diverged
        };
        for (order, who) in [
            (ChangeOrder::Late, Diverged::Provider),
            (ChangeOrder::Overtaking, Diverged::Subscriber),
        ] {
            assert_eq!(diverged("42701", 2, order), Some(who));
            assert_eq!(diverged("42701", 1, order), None);
            for waits in ["55P03", "40P01", "53100", "55000", "XX001", EARLIER_MISSING] {
                assert_eq!(diverged(waits, 50, order), None, "{waits}");
            }
        }
        assert_eq!(diverged("42701", 50, ChangeOrder::Next), None);
    }

    #[test]
    fn the_reason_says_who_can_help() {
        let why = |failure: &WorkerFailure| explain_failure(failure, 3, None).why;
        assert!(why(&failure("public.t", "23505")).contains("a person decides"));
        assert!(why(&failure("public.t", "53100")).contains("may be temporary"));
        assert!(why(&failure("pgaa.schema_change", "23505")).contains("never skipped"));
    }
}
