//! Decides whether the mesh lacks a node, so that the user-data's token may admit one.

use crate::cluster::membership::membership_voters;
use crate::cluster::roster::Roster;
use crate::ids::NodeId;
use std::collections::BTreeSet;

/// How many nodes the mesh should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantedSize {
    /// `cluster.wanted_nodes`
    Stated(u16),
    /// As many as it has, and at least `cluster.bootstrap_expect`.
    AtLeast(u16),
}

/// Is there a place for a new server or witness? `present` has the members that answer or may be restarting, and the machines that were just admitted.
#[must_use]
pub fn has_vacancy(
    roster: &Roster,
    wanted: WantedSize,
    present: &BTreeSet<NodeId>,
    is_witness: bool,
) -> bool {
    let voters = membership_voters(roster);
    let missing = &voters - present;
    // A successor shares its place with the member that it will replace.
    let has_own_place = |member: &&NodeId| {
        let record = roster.record(**member);
        record.is_none_or(|it| it.late.joined_without.is_disjoint(&missing))
    };
    let taken = voters.iter().filter(has_own_place).count();
    let places = match wanted {
        WantedSize::Stated(count) => count.into(),
        WantedSize::AtLeast(count) => taken.max(count.into()),
    };
    let is_alike = |member: &NodeId| roster.is_witness(*member) == is_witness;
    present.len() < places && (taken < places || missing.iter().any(is_alike))
}

#[cfg(test)]
mod tests {
    use super::WantedSize::{AtLeast, Stated};
    use super::*;
    use crate::cluster::roster::tests::{node, record, roster};

    fn admits(roster: &Roster, wanted: WantedSize, present: &[u128]) -> bool {
        let present = present.iter().copied().map(node).collect();
        has_vacancy(roster, wanted, &present, false)
    }

    /// The founders, and more members up to this number.
    fn mesh(count: u128) -> Roster {
        let mut mesh = roster(&[]);
        for number in 1..=count {
            let mut member = record(number, 1);
            member.joined = true;
            mesh.insert(member);
        }
        mesh
    }

    #[test]
    fn each_missing_node_has_one_successor() {
        for wanted in [Stated(3), AtLeast(3)] {
            assert!(!admits(&mesh(3), wanted, &[1, 2, 3]));
            assert!(admits(&mesh(3), wanted, &[1, 2]));
            assert!(!admits(&mesh(3), wanted, &[1, 2, 4]), "4 is joining");
            let mut joined = mesh(4);
            let successor = joined.records.get_mut(&node(4)).unwrap();
            successor.late.joined_without.insert(node(3));
            assert!(!admits(&joined, wanted, &[1, 2, 4]));
            assert!(admits(&joined, wanted, &[1, 4]));
        }
    }

    #[test]
    fn a_stated_size_overrides_the_number_of_members() {
        assert!(admits(&mesh(3), Stated(4), &[1, 2, 3]));
        assert!(admits(&mesh(5), AtLeast(3), &[1, 2, 3, 4]));
        assert!(!admits(&mesh(5), Stated(3), &[1, 2, 3, 4]));
    }

    #[test]
    fn a_witness_does_not_take_the_place_of_a_server() {
        let present = [node(1), node(2)].into();
        assert!(!has_vacancy(&mesh(3), Stated(3), &present, true));
        assert!(has_vacancy(&mesh(3), Stated(4), &present, true));
    }
}
