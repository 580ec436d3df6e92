//! Merges a peer's roster into this node's, and decides what the caller must do about the result.
//!
//! Must not know how rosters are stored or sent.

use super::{MergeOutcome, MergeRefused, Roster};
use crate::cluster::record::{Catalog, has_same_content};
use crate::ids::NodeId;
use std::collections::BTreeMap;

/// The merged roster, and the side effects that the caller must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterUpdate {
    /// Replaces this node's roster.
    pub roster: Roster,
    /// The nodes that were updated or removed.
    pub outcome: MergeOutcome,
    /// The roster must be stored before it is used. It has new members, tombstones or history,
    /// which a restarted agent may not be able to learn again.
    pub persist: bool,
    /// The reconciler must run now. A record that only refreshes its counters can wait.
    pub replan: bool,
    /// A member's tables have changed and are not cached, so they must be fetched now. Its record
    /// may have arrived with its own call, and the next periodic exchange picks a random peer.
    pub fetch_catalogs: bool,
}

impl Roster {
    /// Merges the roster of a peer into that of node `me`. `catalogs` holds the cached tables of
    /// other members. Returns `None` if the peer has no newer record, no new decision and no new
    /// evidence about `me`.
    ///
    /// Only `me` writes its own record. The peer's copy of it counts only as evidence of how far
    /// this node had come, which reveals a rollback.
    pub fn merge_from_peer(
        &self,
        me: NodeId,
        theirs: &Roster,
        catalogs: &BTreeMap<NodeId, Catalog>,
    ) -> Result<Option<RosterUpdate>, MergeRefused> {
        let mut roster = self.clone();
        let mut theirs = theirs.clone();
        let own = theirs.remove_record(me);
        let vouched = own.is_some_and(|record| roster.history.note_own_record(&record));
        let outcome = roster.merge(&theirs)?;
        let is_decided = roster.lineage != self.lineage || roster.config != self.config;
        if outcome.is_empty() && !vouched && !is_decided {
            return Ok(None);
        }
        let rollbacks_changed = roster.history.rolled_back.len() != self.history.rolled_back.len();
        let irreversible = vouched || rollbacks_changed || is_decided;
        let own_catalog = roster.records.get(&me).map(|record| record.catalog);
        let (mut persist, mut replan, mut fetch_catalogs) = (irreversible, irreversible, false);
        for new in outcome.updated.iter().filter_map(|n| roster.record(*n)) {
            let old = self.record(new.node);
            let cached = catalogs.get(&new.node).map(|catalog| catalog.digest);
            let known_catalogs = [old.map(|old| old.catalog), own_catalog, cached];
            persist |= old.is_none();
            replan |= old.is_none_or(|old| !has_same_content(old, new));
            fetch_catalogs |= !known_catalogs.contains(&Some(new.catalog));
        }
        Ok(Some(RosterUpdate {
            roster,
            outcome,
            persist,
            replan,
            fetch_catalogs,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{link, node, record, roster, tombstone};
    use super::*;
    use crate::cluster::history::SLIP;
    use crate::cluster::membership::MemberChange;
    use crate::cluster::record::NodeRecord;
    use crate::ids::{ClusterId, Lsn};
    use uuid::Uuid;

    /// Merges on node 1, with no cached catalogs.
    fn merge(ours: &Roster, theirs: &Roster) -> Option<RosterUpdate> {
        ours.merge_from_peer(node(1), theirs, &BTreeMap::new())
            .unwrap()
    }

    /// A roster with one record of node `n`.
    fn offer(n: u128, version: u64, change: impl FnOnce(&mut NodeRecord)) -> Roster {
        let mut record = record(n, version);
        change(&mut record);
        let mut offer = roster(&[]);
        offer.learn(&record);
        offer
    }

    fn effects(update: &RosterUpdate) -> Vec<&'static str> {
        let all = [
            (update.persist, "persist"),
            (update.replan, "replan"),
            (update.fetch_catalogs, "fetch catalogs"),
        ];
        let wanted = all.into_iter().filter(|(wanted, _)| *wanted);
        wanted.map(|(_, name)| name).collect()
    }

    #[test]
    fn known_and_older_records_change_nothing() {
        let ours = roster(&[(1, 1), (2, 5), (3, 5)]);
        assert_eq!(merge(&ours, &roster(&[(2, 5), (3, 4)])), None);
    }

    #[test]
    fn a_refreshed_record_is_merged_without_side_effects() {
        let update = merge(&roster(&[(1, 1), (2, 1)]), &roster(&[(2, 2)])).unwrap();
        assert_eq!(update.roster.versions()[&node(2)], 2);
        assert_eq!(update.outcome.updated, [node(2)].into());
        assert!(effects(&update).is_empty());
    }

    #[test]
    fn a_changed_record_wakes_the_reconciler_and_is_not_stored() {
        let theirs = offer(2, 2, |record| record.gate_open = false);
        let update = merge(&roster(&[(1, 1), (2, 1)]), &theirs).unwrap();
        assert_eq!(effects(&update), ["replan"]);
    }

    #[test]
    fn a_new_member_is_stored() {
        let update = merge(&roster(&[(1, 1)]), &roster(&[(5, 1)])).unwrap();
        assert!(update.roster.members().contains(&node(5)));
        assert_eq!(effects(&update), ["persist", "replan"]);
    }

    #[test]
    fn a_removal_is_stored() {
        let mut theirs = roster(&[]);
        theirs.apply(&MemberChange::removal(node(2), tombstone(2), link(1)));
        let update = merge(&roster(&[(1, 1), (2, 1)]), &theirs).unwrap();
        assert_eq!(update.outcome.removed, [node(2)].into());
        assert_eq!(update.roster.lineage, [link(1)]);
        assert_eq!(effects(&update), ["persist", "replan"]);
    }

    #[test]
    fn a_rollback_of_a_member_is_stored() {
        let ours = offer(2, 1, |record| record.wal = Lsn(3 * SLIP));
        let update = merge(&ours, &offer(2, 2, |record| record.wal = Lsn(SLIP))).unwrap();
        assert!(update.roster.history.rolled_back.contains_key(&node(2)));
        assert_eq!(effects(&update), ["persist", "replan"]);
    }

    #[test]
    fn a_copy_of_the_own_record_is_evidence_and_never_replaces_it() {
        let ours = roster(&[(1, 1)]);
        let theirs = offer(1, 9, |record| record.wal = Lsn(700));
        let update = merge(&ours, &theirs).unwrap();
        assert_eq!(update.roster.records, ours.records);
        let vouched = update.roster.history.vouched.unwrap();
        assert_eq!((vouched.version, vouched.wal), (9, Lsn(700)));
        assert_eq!(effects(&update), ["persist", "replan"]);
        assert_eq!(merge(&update.roster, &theirs), None);
    }

    #[test]
    fn only_changed_and_unknown_catalogs_are_fetched() {
        let mut ours = offer(1, 1, |record| record.catalog = 10);
        ours.merge(&offer(2, 1, |record| record.catalog = 20))
            .unwrap();
        let cached = Catalog {
            digest: 30,
            ..Catalog::default()
        };
        let catalogs = BTreeMap::from([(node(2), cached)]);
        let fetches = |n: u128, digest: u64| {
            let theirs = offer(n, 2, |record| record.catalog = digest);
            let update = ours.merge_from_peer(node(1), &theirs, &catalogs);
            update.unwrap().unwrap().fetch_catalogs
        };
        assert!(!fetches(2, 10), "equal to this node's tables");
        assert!(!fetches(2, 20), "unchanged");
        assert!(!fetches(2, 30), "cached");
        assert!(fetches(2, 40));
        assert!(fetches(3, 30), "cached only for another member");
    }

    #[test]
    fn another_cluster_and_a_diverged_lineage_are_refused() {
        let mut ours = roster(&[(1, 1)]);
        ours.apply(&MemberChange::removal(node(2), tombstone(2), link(1)));
        let refusal = |theirs: &Roster| {
            ours.merge_from_peer(node(1), theirs, &BTreeMap::new())
                .unwrap_err()
        };
        let mut diverged = roster(&[(1, 9)]);
        diverged.apply(&MemberChange::removal(node(3), tombstone(3), link(2)));
        assert_eq!(
            refusal(&diverged),
            MergeRefused::LineageParted { since: None }
        );
        let mut other = roster(&[(1, 9)]);
        other.decree.cluster = ClusterId(Uuid::from_u128(98));
        assert!(matches!(refusal(&other), MergeRefused::OtherCluster { .. }));
    }
}
