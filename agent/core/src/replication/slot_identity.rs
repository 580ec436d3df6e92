//! Is a slot still the one it was? PostgreSQL gives slots no identity: one that was dropped and recreated under the
//! same name looks like the first, pglogical calls its stream "replicating", and what was committed in between never
//! arrives.
//!
//! The creation time of the slot's directory tells the two apart. The inode is less reliable: file systems reuse it,
//! and an overlay may renumber a directory at each mount. Must not know where that is, nor what is done about it.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The identity of a file, which changes when it is recreated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileIdentity {
    /// When it was made, nanoseconds since 1970.
    pub born_ns: u64,
}

/// The slots of one server, as they were first seen. It is stored, because a slot can be recreated while no agent runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct SlotIdentities {
    /// A file that lies in the data directory since it was made.
    data: Option<FileIdentity>,
    slots: BTreeMap<String, FileIdentity>,
}

impl SlotIdentities {
    /// Compares the slots with the known ones, and returns those that were recreated. An unknown slot is accepted. A
    /// dropped one stays known, so that recreating it by hand is detected.
    ///
    /// When the data directory itself was copied to another place, file by file, nothing is where
    /// it was, and all of it is taken as it is.
    pub fn detect_recreated(
        &mut self,
        data: FileIdentity,
        seen: &BTreeMap<String, FileIdentity>,
    ) -> BTreeSet<String> {
        if self.data != Some(data) {
            self.data = Some(data);
            self.slots.clear();
        }
        let mut recreated = BTreeSet::new();
        for (slot, birth) in seen {
            let known = self.slots.entry(slot.clone()).or_insert(*birth);
            if known != birth {
                recreated.insert(slot.clone());
            }
        }
        recreated
    }

    /// The agent itself has dropped a slot that nobody relies on: the next one of that name is as
    /// good as the first.
    pub fn forget(&mut self, slot: &str) {
        self.slots.remove(slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn birth(born_ns: u64) -> FileIdentity {
        FileIdentity { born_ns }
    }

    fn slots(of: &[(&str, FileIdentity)]) -> BTreeMap<String, FileIdentity> {
        let named = of.iter().map(|(name, birth)| ((*name).to_owned(), *birth));
        named.collect()
    }

    fn anew(births: &mut SlotIdentities, data: u64, of: &[(&str, FileIdentity)]) -> Vec<String> {
        let found = births.detect_recreated(birth(data), &slots(of));
        found.into_iter().collect()
    }

    #[test]
    fn a_slot_made_anew_under_its_name_is_found_out_and_stays_so() {
        let mut births = SlotIdentities::default();
        let (a, b) = (("a", birth(10)), ("b", birth(11)));
        assert!(anew(&mut births, 1, &[a, b]).is_empty());
        assert!(anew(&mut births, 1, &[a]).is_empty(), "b is gone");
        let again = ("b", birth(99));
        assert_eq!(anew(&mut births, 1, &[a, again]), ["b"]);
        assert_eq!(anew(&mut births, 1, &[a, again]), ["b"]);
    }

    #[test]
    fn what_the_agent_drops_may_come_again() {
        let mut births = SlotIdentities::default();
        assert!(anew(&mut births, 1, &[("a", birth(10))]).is_empty());
        births.forget("a");
        assert!(anew(&mut births, 1, &[("a", birth(20))]).is_empty());
        assert_eq!(anew(&mut births, 1, &[("a", birth(21))]), ["a"]);
    }

    #[test]
    fn a_data_directory_that_was_copied_makes_nothing_suspicious() {
        let mut births = SlotIdentities::default();
        assert!(anew(&mut births, 1, &[("a", birth(10))]).is_empty());
        assert!(anew(&mut births, 2, &[("a", birth(100))]).is_empty());
        assert_eq!(anew(&mut births, 2, &[("a", birth(10))]), ["a"]);
    }
}
