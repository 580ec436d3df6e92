//! Rows of different keys that a unique index or an exclusion constraint keeps apart: which one stays.

use super::check::RowValues;
use super::{Key, Stamp};

/// Does the first of two rows stay, and the second go? The newer one does; of two that were written
/// at the same time, or nobody knows when, the one with the higher key: all nodes do the same.
#[must_use]
pub fn wins_collision(one: (Option<Stamp>, &Key), other: (Option<Stamp>, &Key)) -> bool {
    one > other
}

/// The key of a row; `None` where it lacks a column of it.
#[must_use]
pub fn key_of(row: &RowValues, names: &[String]) -> Option<Key> {
    names.iter().map(|name| row.get(name).cloned()?).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;
    use uuid::Uuid;

    #[test]
    fn the_newer_row_stays_and_all_nodes_agree_which_that_is() {
        let stamp = |at_us| {
            Some(Stamp {
                at_us,
                author: NodeId(Uuid::from_u128(1)),
            })
        };
        let (one, two) = (vec!["1".to_owned()], vec!["2".to_owned()]);
        assert!(wins_collision((stamp(2), &one), (stamp(1), &two)));
        assert!(!wins_collision((stamp(1), &two), (stamp(2), &one)));
        assert!(
            wins_collision((stamp(1), &one), (None, &two)),
            "known beats unknown"
        );
        assert!(wins_collision((stamp(1), &two), (stamp(1), &one)));
    }
}
