//! Finds the rows that differ round after round although no repair is refused: a lock or a slow node lets each one expire.

use super::CheckedTable;
use crate::time::Mono;
use crate::verify::Key;
use std::collections::BTreeMap;
use std::time::Duration;

/// A repair normally takes one round, and a collision a few.
const OVERDUE_AFTER: Duration = Duration::from_secs(30);

/// Rows that are tracked for each table. `status` needs only examples.
const TRACKED_MAX: usize = 1_000;

/// For each table, the rows that differed in their last round, and since when.
#[derive(Debug, Default)]
pub struct OverdueRepairs(BTreeMap<String, BTreeMap<Key, Mono>>);

impl OverdueRepairs {
    /// Adds the overdue rows of a round to its problems.
    pub fn report(&mut self, table: &str, round: &mut CheckedTable, now: Mono) {
        let mut tracked = self.0.remove(table).unwrap_or_default();
        for key in round.equal.iter().chain(&round.repaired) {
            tracked.remove(key);
        }
        for key in &round.open {
            if !round.resolutions.contains_key(key) {
                // It is being written, so the difference may be lag.
                tracked.remove(key);
            } else if let Some(since) = tracked.get(key) {
                if now.since(*since) > OVERDUE_AFTER {
                    round
                        .problems
                        .entry(key.clone())
                        .or_insert_with(overdue_reason);
                }
            } else if tracked.len() < TRACKED_MAX {
                tracked.insert(key.clone(), now);
            }
        }
        if !tracked.is_empty() {
            self.0.insert(table.to_owned(), tracked);
        }
    }
}

fn overdue_reason() -> String {
    format!(
        "its repair has been retried for more than {} s; look for a transaction that locks it, or an overloaded node. \
         In a merged table a row is repaired only when nobody writes it for a moment",
        OVERDUE_AFTER.as_secs()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{Reason, RowResolution};

    #[test]
    fn only_a_row_that_differs_in_every_round_is_overdue() {
        let key = vec!["1".to_owned()];
        let absent = CheckedTable::default();
        let (mut written, mut equal) = (absent.clone(), absent.clone());
        written.open.push(key.clone());
        equal.equal.insert(key.clone());
        let mut differs = written.clone();
        differs
            .resolutions
            .insert(key, RowResolution::Goes(Reason::Majority));
        let mut repaired = differs.clone();
        repaired.repaired = std::mem::take(&mut repaired.open);
        for (between, expected) in [
            (&differs, 1),
            (&absent, 1),
            (&written, 0),
            (&equal, 0),
            (&repaired, 0),
        ] {
            let mut overdue = OverdueRepairs::default();
            let rounds = [(&differs, 0), (between, 20_000), (&differs, 40_000)];
            let problems = rounds.map(|(round, at_ms)| {
                let mut round = round.clone();
                overdue.report("t", &mut round, Mono(at_ms));
                round.problems.len()
            });
            assert_eq!(problems, [0, 0, expected], "{between:?}");
        }
    }
}
