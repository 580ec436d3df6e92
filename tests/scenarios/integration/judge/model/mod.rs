//! What each row must be, and which writes have lost a conflict, given all acknowledged commits.
//!
//! Must not do I/O, and must not share code with the agent.

pub mod order;
mod tests;

use serde::Deserialize;

/// Identifies a row among all tables of a seed.
pub type Key = usize;

/// The number of the statement that has written a row.
pub type Version = u32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Row {
    pub key: Key,
    pub version: Version,
    pub previous: Option<Version>,
    /// The unique value.
    pub mail: Option<String>,
    /// The foreign key.
    pub account: Option<Key>,
    /// The version that has set the large value, and its hash.
    pub body: Option<String>,
}

#[derive(Debug, Clone)]
pub struct Write {
    pub key: Key,
    pub version: Version,
    pub node: usize,
    pub committed_us: i64,
    /// The version that the author had before; `None` for an insert.
    pub replaced: Option<Version>,
    /// The row that the author had afterwards; `None` for a delete.
    pub row: Option<Row>,
}

impl Write {
    fn mail(&self) -> Option<&str> {
        self.row.as_ref()?.mail.as_deref()
    }
}

/// The mesh's claim that a version has lost a collision on a unique value.
pub struct Collision {
    pub loser: Version,
    /// The row was removed, rather than set back to an earlier version.
    pub removed: bool,
}

#[derive(Default)]
pub struct History {
    pub writes: Vec<Write>,
}

impl History {
    pub fn of(&self, key: Key) -> impl Iterator<Item = &Write> {
        self.writes.iter().filter(move |write| write.key == key)
    }

    /// Says what is wrong if a node ends up with `found` under this key.
    pub fn flaw(
        &self,
        key: Key,
        found: Option<&Row>,
        collisions: &[Collision],
    ) -> Option<&'static str> {
        let Some(last) = self.of(key).max_by_key(|write| write.committed_us) else {
            return found.map(|_| "row that nobody wrote");
        };
        match (last.row.as_ref(), found) {
            (expected, _) if expected == found => None,
            _ if self
                .rivals(last)
                .any(|rival| self.written_since(rival, last)) =>
            {
                self.collision_flaw(last, found, collisions)
            }
            (None, _) => Some("deleted row exists"),
            (_, None) => Some("row is missing"),
            (Some(expected), Some(row)) if expected.version == row.version => {
                Some("mixed versions")
            }
            _ => Some("older write won"),
        }
    }

    fn collision_flaw(
        &self,
        last: &Write,
        found: Option<&Row>,
        collisions: &[Collision],
    ) -> Option<&'static str> {
        let removed = |write: &Write| {
            collisions
                .iter()
                .any(|one| one.removed && one.loser == write.version)
        };
        if !collisions.iter().any(|one| one.loser == last.version) {
            Some("collision without incident")
        } else if found.is_some() {
            let committed = self.of(last.key).any(|write| write.row.as_ref() == found);
            (!committed).then_some("mixed versions")
        } else if !self.of(last.key).any(removed) {
            Some("removal without incident")
        } else {
            self.can_be_undone(last).then_some("needless removal")
        }
    }

    /// The other keys that have ever had the unique value of this write.
    fn rivals(&self, write: &Write) -> impl Iterator<Item = Key> {
        let same = move |other: &&Write| {
            other.key != write.key && write.mail().is_some() && other.mail() == write.mail()
        };
        self.writes.iter().filter(same).map(|other| other.key)
    }

    /// Any write counts: undoing it gives its commit time to an earlier unique value.
    fn written_since(&self, key: Key, write: &Write) -> bool {
        self.of(key)
            .any(|other| other.committed_us >= write.committed_us)
    }

    /// Does every node certainly have an earlier version that collides with nothing? The first
    /// transaction reaches all nodes before the second begins.
    fn can_be_undone(&self, last: &Write) -> bool {
        let start_us = self.writes.iter().map(|write| write.committed_us).min();
        let mut earlier = self
            .of(last.key)
            .filter(|write| write.version != last.version);
        self.of(last.key)
            .any(|write| Some(write.committed_us) == start_us)
            && earlier.all(|write| write.row.is_some() && self.rivals(write).next().is_none())
    }

    /// The writes that were superseded only by authors who had not seen them.
    pub fn losers(&self) -> impl Iterator<Item = &Write> {
        self.writes.iter().filter(|write| {
            let mut later = self
                .of(write.key)
                .filter(|other| other.committed_us > write.committed_us)
                .peekable();
            later.peek().is_some()
                && later.all(|other| match write.row {
                    Some(_) => other.replaced != Some(write.version),
                    // A later insert may have seen the delete, and a later delete agrees with it.
                    None => other.replaced.is_some() && other.row.is_some(),
                })
        })
    }
}
