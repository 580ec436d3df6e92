//! Orphans in a comparison's report: rows whose foreign key refers to nothing. Replication checks no foreign key, so
//! nodes may well hold the same rows, and all lack what some of them refer to.
//!
//! Must not know how they are found.

use super::Key;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Rows of one node, or of a part of its table, whose foreign key refers to nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Orphans {
    /// The constraint.
    pub constraint: String,
    /// The table they are in: schema.table, quoted where needed.
    pub table: String,
    /// The table that lacks what they refer to.
    pub parent: String,
    /// The orphans' primary keys; a thousand at most.
    pub keys: BTreeSet<Key>,
}

/// Rows of one foreign key and node that are kept; with more nobody reads them all.
const KEPT_MAX: usize = 1_000;

/// The maximum number of listed keys for each foreign key.
const REPORTED_MAX: usize = 20;

/// Where they were found: table, constraint, parent.
type ForeignKeyName = (String, String, String);

/// The orphans found on each node so far.
#[derive(Debug, Clone, Default)]
pub struct OrphansFound {
    by_key: BTreeMap<ForeignKeyName, BTreeMap<usize, BTreeSet<Key>>>,
}

impl OrphansFound {
    /// Adds the orphans that the node at this index has found in a part of a table.
    pub fn take(&mut self, index: usize, reported: Vec<Orphans>) {
        for one in reported {
            let which = (one.table, one.constraint, one.parent);
            let nodes = self.by_key.entry(which).or_default();
            let kept = nodes.entry(index).or_default();
            let room = KEPT_MAX.saturating_sub(kept.len());
            kept.extend(one.keys.into_iter().take(room));
        }
    }

    /// The keys to check again on the node at this index.
    #[must_use]
    pub fn keys_to_recheck(&self, index: usize) -> BTreeSet<Key> {
        let nodes = self.by_key.values();
        let keys = nodes.filter_map(|nodes| nodes.get(&index));
        keys.flatten().cloned().collect()
    }

    /// Nothing was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Keeps the orphans that both checks found. A fence between them has delivered the rows in transit.
    #[must_use]
    pub fn confirmed_by(mut self, again: &OrphansFound) -> OrphansFound {
        self.by_key.retain(|which, nodes| {
            let seen = again.by_key.get(which);
            nodes.retain(|index, keys| {
                let seen = seen.and_then(|nodes| nodes.get(index));
                keys.retain(|key| seen.is_some_and(|seen| seen.contains(key)));
                !keys.is_empty()
            });
            !nodes.is_empty()
        });
        self
    }

    /// Builds the report for this number of nodes.
    #[must_use]
    pub fn to_report(&self, nodes: usize) -> Vec<OrphanRows> {
        let one = |((table, constraint, parent), held): (
            &ForeignKeyName,
            &BTreeMap<usize, BTreeSet<Key>>,
        )| {
            let count = |index: usize| held.get(&index).map_or(0, BTreeSet::len);
            let keys: BTreeSet<&Key> = held.values().flatten().collect();
            OrphanRows {
                table: table.clone(),
                constraint: constraint.clone(),
                parent: parent.clone(),
                rows: (0..nodes).map(count).collect(),
                more: held.values().any(|keys| keys.len() >= KEPT_MAX),
                keys: keys.into_iter().take(REPORTED_MAX).cloned().collect(),
            }
        };
        self.by_key.iter().map(one).collect()
    }
}

/// Rows that refer to nothing by one foreign key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OrphanRows {
    /// The table they are in: schema.table, quoted where needed.
    pub table: String,
    /// The foreign key.
    pub constraint: String,
    /// The table that lacks what they refer to.
    pub parent: String,
    /// How many each node has, in the order of the report's `nodes`.
    pub rows: Vec<usize>,
    /// Are there more, because only so many were counted?
    pub more: bool,
    /// The keys of some of them.
    pub keys: Vec<Key>,
}

/// All rows that refer to nothing.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct OrphansReport {
    /// The orphans, by table and foreign key.
    pub found: Vec<OrphanRows>,
    /// Tables that were not searched, and why.
    pub left_out: Vec<String>,
}

impl OrphansReport {
    /// Were all tables searched without a finding?
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.found.is_empty() && self.left_out.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orphans(keys: &[&str]) -> Vec<Orphans> {
        vec![Orphans {
            constraint: "fkey".to_owned(),
            table: "public.child".to_owned(),
            parent: "public.parent".to_owned(),
            keys: keys.iter().map(|key| vec![(*key).to_owned()]).collect(),
        }]
    }

    #[test]
    fn what_has_arrived_meanwhile_is_none() {
        let (mut found, mut again) = (OrphansFound::default(), OrphansFound::default());
        found.take(0, orphans(&["1", "2"]));
        found.take(0, orphans(&["3"]));
        found.take(1, orphans(&["2"]));
        assert_eq!(found.keys_to_recheck(0).len(), 3);
        again.take(0, orphans(&["2"]));
        let reported = found.clone().confirmed_by(&again).to_report(2);
        assert_eq!(reported.len(), 1);
        assert_eq!((&reported[0].rows, reported[0].more), (&vec![1, 0], false));
        assert_eq!(reported[0].keys, [vec!["2".to_owned()]]);
        assert!(found.confirmed_by(&OrphansFound::default()).is_empty());
    }

    #[test]
    fn of_many_only_so_many_are_kept_and_told() {
        let keys: Vec<String> = (0..1_500).map(|key| key.to_string()).collect();
        let mut found = OrphansFound::default();
        for part in keys.chunks(300) {
            let part: Vec<&str> = part.iter().map(String::as_str).collect();
            found.take(1, orphans(&part));
        }
        let reported = found.to_report(2);
        assert_eq!(
            (&reported[0].rows, reported[0].more),
            (&vec![0, 1_000], true)
        );
        assert_eq!(reported[0].keys.len(), 20);
    }
}
