//! The keys of one table that a consumer may have wrong, until their rows are sent again.

use crate::mesh::resent_row::{self, Kind, ResentRow};
use crate::pg::decoder::{InjectedChanges, Treatment};
use crate::pg::{Relation, Row};
use std::collections::BTreeSet;

/// The text of each column.
pub type KeyText = Vec<Vec<u8>>;

#[derive(Default)]
pub struct DoubtfulKeys {
    pub columns: Vec<i16>,
    /// The hashes of the keys that the consumer may or may not have. A collision only costs a delete before an insert.
    pub hashes: BTreeSet<u64>,
    /// The rows that the consumer must delete before it gets any other change of the table.
    pub outdated: Vec<ResentRow>,
    /// The rows that the consumer was told to delete. Their changes are withheld until they are sent again.
    withheld: BTreeSet<KeyText>,
}

fn key_text<'a>(columns: &[i16], source: impl Fn(i16) -> Row<'a>) -> KeyText {
    let text = |column: &i16| source(*column).text_of(*column).unwrap_or_default();
    columns.iter().map(text).collect()
}

impl DoubtfulKeys {
    /// Returns the deletes of the outdated rows. A backlog may begin before the key had its present columns; the
    /// deletes then wait until it has.
    pub fn take_deletes(&mut self, table: &Relation) -> Vec<InjectedChanges> {
        let fits = |it: &ResentRow| it.types == resent_row::types_of(table, &it.columns);
        if !self.outdated.first().is_some_and(fits) {
            return Vec::new();
        }
        let outdated = std::mem::take(&mut self.outdated).into_iter();
        Vec::from_iter(outdated.map(|it| self.note_message(it)))
    }

    /// Returns what the consumer gets. The message's tuples must fit the table, as those of all [`InjectedChanges`].
    pub fn note_message(&mut self, message: ResentRow) -> InjectedChanges {
        self.columns = message.columns;
        let mut changes = InjectedChanges {
            table: message.table.into(),
            kinds: message.kind.changes(),
            tuple: message.key,
        };
        changes.with_row(|row| {
            self.hashes
                .remove(&resent_row::hash_key(&self.columns, |_| row));
            let key = key_text(&self.columns, |_| row);
            if message.kind == Kind::Withhold {
                self.withheld.insert(key);
            } else {
                self.withheld.remove(&key);
            }
        });
        changes.tuple = message.row.unwrap_or(changes.tuple);
        changes
    }

    /// Decides how an insert or an update is sent. If it gives a doubtful row a new key, also returns that key, which must be resent too.
    pub fn treat(
        &mut self,
        old: Option<Row>,
        new: Row,
        is_insert: bool,
    ) -> (Treatment, Option<KeyText>) {
        if self.hashes.is_empty() && self.withheld.is_empty() {
            return (Treatment::Send, None);
        }
        let columns = &self.columns;
        let source = |column| old.filter(|_| new.is_on_disk(column)).unwrap_or(new);
        let (hash, key) = (
            resent_row::hash_key(columns, source),
            key_text(columns, source),
        );
        let former = old.map(|old| {
            (
                resent_row::hash_key(columns, |_| old),
                key_text(columns, |_| old),
            )
        });
        let former = former.filter(|(_, former)| *former != key);
        let is_added = former.as_ref().is_some_and(|(former_hash, former)| {
            if self.withheld.contains(former) {
                return self.withheld.insert(key.clone());
            }
            let is_doubtful = self.hashes.contains(former_hash);
            self.hashes.extend(is_doubtful.then_some(hash));
            is_doubtful
        });
        let treatment = if self.withheld.contains(&key) {
            Treatment::Withhold
        } else if self.hashes.contains(&hash)
            && (is_insert || former.is_some_and(|it| it.0 != hash))
        {
            Treatment::DeleteFirst
        } else {
            Treatment::Send
        };
        (treatment, is_added.then_some(key))
    }
}
