//! The objects that a comparison leaves out, because they aren't replicated.
//!
//! Must not know how it is found.

use crate::replication::tables::TableWaiting;
use crate::schema::unreplicated::{Unreplicated, UnreplicatedKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of listed names of one kind.
const NAMES_MAX: usize = 20;

/// All that was not compared.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct UncomparedReport {
    /// The unreplicated objects, by kind.
    pub found: Vec<Uncompared>,
    /// Tables that aren't replicated yet.
    pub waiting: Vec<TableWaiting>,
    /// Nodes that didn't tell what they have for themselves, and why.
    pub left_out: Vec<String>,
}

/// All things of one kind that were not compared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Uncompared {
    /// Why they aren't replicated.
    pub kind: UnreplicatedKind,
    /// How many each node has, in the order of the report's `nodes`; `null` where it didn't tell.
    pub counts: Vec<Option<u64>>,
    /// The names of some.
    pub names: Vec<String>,
}

impl UncomparedReport {
    /// Is nothing left out that holds data?
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let held = self.found.iter().any(|one| one.kind.holds_data());
        !held && self.waiting.is_empty() && self.left_out.is_empty()
    }

    /// Combines the nodes' lists, in their order.
    #[must_use]
    pub fn of(reported: Vec<Result<Vec<Unreplicated>, String>>) -> UncomparedReport {
        let none: Vec<Option<u64>> = reported
            .iter()
            .map(|reported| reported.is_ok().then_some(0))
            .collect();
        let mut report = UncomparedReport::default();
        let mut kinds = BTreeMap::new();
        for (index, reported) in reported.into_iter().enumerate() {
            let reported = reported.unwrap_or_else(|why| {
                report.left_out.push(why);
                Vec::new()
            });
            for one in reported.into_iter().filter(|one| one.count > 0) {
                let kind = kinds.entry(one.kind);
                let (counts, names) = kind.or_insert_with(|| (none.clone(), BTreeSet::new()));
                counts[index] = Some(one.count);
                names.extend(one.names);
            }
        }
        let kinds = kinds.into_iter();
        report.found = kinds
            .map(|(kind, (counts, names))| Uncompared {
                kind,
                counts,
                names: names.into_iter().take(NAMES_MAX).collect(),
            })
            .collect();
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(kind: UnreplicatedKind, count: u64, names: &[&str]) -> Unreplicated {
        Unreplicated {
            kind,
            count,
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    #[test]
    fn what_any_node_has_for_itself_is_told() {
        let log = || some(UnreplicatedKind::NoPrimaryKey, 1, &["public.log"]);
        let objects = some(UnreplicatedKind::LargeObject, 7, &[]);
        let report = UncomparedReport::of(vec![Ok(vec![log()]), Ok(vec![objects, log()])]);
        let found = |kind, counts: &[u64], names: &[&str]| Uncompared {
            kind,
            counts: counts.iter().copied().map(Some).collect(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        let wanted = [
            found(UnreplicatedKind::NoPrimaryKey, &[1, 1], &["public.log"]),
            found(UnreplicatedKind::LargeObject, &[0, 7], &[]),
        ];
        assert_eq!(report.found, wanted);
        assert!(!report.is_whole());
    }

    #[test]
    fn what_holds_no_data_of_its_own_leaves_a_comparison_whole() {
        let numbers = some(UnreplicatedKind::Sequence, 3, &["public.a_id_seq"]);
        let report = UncomparedReport::of(vec![Ok(vec![numbers]), Ok(Vec::new())]);
        assert!(report.is_whole() && report.found.len() == 1, "{report:?}");
        let silent = UncomparedReport::of(vec![Ok(Vec::new()), Err("b: why".to_owned())]);
        assert!(!silent.is_whole(), "{silent:?}");
        let objects = some(UnreplicatedKind::LargeObject, 7, &[]);
        let silent = UncomparedReport::of(vec![Ok(vec![objects]), Err("b: why".to_owned())]);
        assert_eq!(silent.found[0].counts, [Some(7), None]);
    }
}
