//! Decides what a consumer gets of each transaction, given what it has got from other nodes.

use super::opening::Opening;
use crate::mesh::record::CommitRecord;
use crate::mesh::resent_row::{self, ResentRow};
use crate::pg::decoder::{Changes, Treatment};
use crate::pg::{Relation, Row};
use std::collections::BTreeMap;
use std::ffi::CStr;

/// The position that repairs give their replication origins.
const REPAIR_LSN: u64 = 1;

pub struct Filter {
    opening: Opening,
    /// For the commit time of each undo, the number of its late commits that this stream has not hidden.
    unhidden: BTreeMap<i64, usize>,
    /// Is the current transaction a late commit that was undone, or the undo of only such commits?
    is_void: bool,
    /// Does it repair rows that the consumer may have got from another node?
    is_repair: bool,
}

impl Filter {
    pub fn new(opening: Opening) -> Filter {
        let mut unhidden = BTreeMap::new();
        for undo in opening.undone.values() {
            *unhidden.entry(*undo).or_default() += 1;
        }
        Filter {
            opening,
            unhidden,
            is_void: false,
            is_repair: false,
        }
    }

    /// Call it for each record. Returns whether it is the commit of a transaction that the consumer has.
    pub fn skips(&mut self, commit: Option<CommitRecord>) -> bool {
        (self.is_void, self.is_repair) = (false, false);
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
        self.is_void = undo.is_some() || self.unhidden.get(&at) == Some(&0);
        self.is_repair = self.opening.term > 0 && commit.origin_end == REPAIR_LSN;
        false
    }

    /// No later change could correct a row without a key.
    pub fn hides_table(&self, table: &Relation) -> bool {
        self.is_void && !table.has_identity_key()
    }

    pub fn treatment(&self, row: Row) -> Treatment {
        let keys = self.opening.doubtful.get(&row.table().oid().to_u32());
        match keys.filter(|it| it.hashes.contains(&resent_row::hash_key(row, &it.columns))) {
            Some(keys) if keys.may_collide => Treatment::Withhold,
            Some(_) => Treatment::DeleteFirst,
            None if self.is_repair && row.table().has_identity_key() => Treatment::DeleteFirst,
            None => Treatment::Send,
        }
    }

    pub fn replace_message<'a>(&mut self, prefix: &CStr, content: &'a [u8]) -> Option<Changes<'a>> {
        if prefix != resent_row::PREFIX {
            return self.is_void.then_some(Changes::NONE);
        }
        let ResentRow {
            stream,
            key_hash,
            changes,
        } = resent_row::decode(content)?;
        if stream != self.opening.stream {
            return Some(Changes::NONE);
        }
        if let Some(keys) = self.opening.doubtful.get_mut(&changes.table.to_u32()) {
            keys.hashes.remove(&key_hash);
        }
        Some(changes)
    }
}
