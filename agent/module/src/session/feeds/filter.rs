//! Decides what a consumer gets of each transaction, given what it has got from other nodes.

use super::doubtful::{DoubtfulKeys, KeyText};
use super::opening::Opening;
use crate::mesh::record::CommitRecord;
use crate::mesh::resent_row;
use crate::pg::decoder::{InjectedChanges, Treatment};
use crate::pg::{OpenRelation, Relation, Row};
use std::collections::BTreeMap;
use std::ffi::CStr;

/// The position that repairs give their replication origins.
const REPAIR_LSN: u64 = 1;

pub struct Filter {
    opening: Opening,
    /// By their table.
    doubtful: BTreeMap<u32, DoubtfulKeys>,
    /// For the commit time of each undo, the number of its late commits that this stream has not hidden.
    unhidden: BTreeMap<i64, usize>,
    /// Is the current transaction a late commit that was undone, or the undo of only such commits?
    is_cancelled_out: bool,
    /// Does it repair rows that the consumer may have got from another node?
    is_repair: bool,
}

impl Filter {
    pub fn new(mut opening: Opening) -> Filter {
        let mut doubtful: BTreeMap<u32, DoubtfulKeys> = BTreeMap::new();
        for (table, keys) in std::mem::take(&mut opening.doubtful) {
            let known = doubtful.entry(table).or_default();
            (known.columns, known.hashes) = (keys.columns, keys.hashes);
        }
        for message in std::mem::take(&mut opening.outdated) {
            if let Some(row) = resent_row::decode(&message) {
                doubtful.entry(row.table).or_default().outdated.push(row);
            }
        }
        let mut unhidden = BTreeMap::new();
        for undo in opening.undone.values() {
            *unhidden.entry(*undo).or_default() += 1;
        }
        Filter {
            opening,
            doubtful,
            unhidden,
            is_cancelled_out: false,
            is_repair: false,
        }
    }

    /// Call it for each record. Returns whether it is the commit of a transaction that the consumer has.
    pub fn skips(&mut self, commit: Option<CommitRecord>) -> bool {
        (self.is_cancelled_out, self.is_repair) = (false, false);
        let Some(commit) = commit else {
            return false;
        };
        let until = self.opening.received.get(&commit.origin);
        if commit.start < self.opening.start || until.is_some_and(|it| commit.origin_end <= *it) {
            return true;
        }
        let at = match commit.origin {
            0 => commit.local_at,
            _ => commit.origin_at,
        };
        let undo = self.opening.undone.remove(&at);
        if let Some(count) = undo.and_then(|undo| self.unhidden.get_mut(&undo)) {
            *count -= 1;
        }
        self.is_cancelled_out = undo.is_some() || self.unhidden.get(&at) == Some(&0);
        self.is_repair = self.opening.term > 0 && commit.origin_end == REPAIR_LSN;
        false
    }

    /// Hides keyless tables in an undone late commit and in its undo, because no later change could correct a row without a key.
    pub fn hides_table(&self, table: &Relation) -> bool {
        self.is_cancelled_out && !table.has_identity_key()
    }

    pub fn deletes_before(&mut self, table: &Relation) -> Vec<InjectedChanges> {
        let keys = self.doubtful.get_mut(&table.oid().to_u32());
        keys.map_or_else(Vec::new, |it| it.take_deletes(table))
    }

    /// See [`DoubtfulKeys::treat`].
    pub fn treat(
        &mut self,
        old: Option<Row>,
        new: Row,
        is_insert: bool,
    ) -> (Treatment, Option<KeyText>) {
        let keys = self.doubtful.get_mut(&new.table().oid().to_u32());
        match keys.map_or((Treatment::Send, None), |it| it.treat(old, new, is_insert)) {
            (Treatment::Send, None)
                if is_insert && self.is_repair && new.table().has_identity_key() =>
            {
                (Treatment::DeleteFirst, None)
            }
            treated => treated,
        }
    }

    pub fn replace_message(
        &mut self,
        prefix: &CStr,
        content: &[u8],
    ) -> Option<Vec<InjectedChanges>> {
        if prefix != resent_row::PREFIX {
            return self.is_cancelled_out.then(Vec::new);
        }
        let changes = resent_row::decode(content).and_then(|message| {
            (message.stream == self.opening.stream).then_some(())?;
            let table = OpenRelation::cached(message.table.into())?;
            let keys = self.doubtful.entry(message.table).or_default();
            let mut changes = keys.take_deletes(&table);
            changes.push(keys.note_message(message));
            Some(changes)
        });
        Some(changes.unwrap_or_default())
    }
}
