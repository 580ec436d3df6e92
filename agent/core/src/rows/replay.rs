//! The rows that a skipped transaction leaves, from what `test_decoding` prints of it. Its stand-in writes those that it can, so
//! that they become visible together.
//!
//! Only the last state of each row is kept: an earlier one must not remain where a later one fails.

use super::decoded::{BadLine, DecodedChange, decode, written};
use super::rivals::key_of;
use super::{Key, ROW_CHANGES, RowValues, row_change};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A larger transaction is left to the row check.
const BYTES_MAX: usize = 16 << 20;

/// What a transaction has made of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedRow {
    /// schema.table, quoted where needed.
    pub table: String,
    /// Its key; `None` if the transaction has inserted it.
    pub old: Option<RowValues>,
    /// Its values, without large ones that are unchanged; `None` if the transaction has deleted it.
    pub new: Option<RowValues>,
}

/// The rows of one transaction.
#[derive(Debug, Default)]
pub struct Replay {
    /// Each with the place of its last change.
    rows: BTreeMap<(String, Key), (usize, ReplayedRow)>,
    bytes: usize,
    /// It is too large, has emptied a table, or has changed a key.
    is_abandoned: bool,
}

impl Replay {
    /// Takes one line. `keys` are the columns of the key of each replicated table.
    pub fn take(
        &mut self,
        line: &str,
        keys: &BTreeMap<String, Vec<String>>,
    ) -> Result<(), BadLine> {
        if self.is_abandoned {
            return Ok(());
        }
        let new = written(line)?;
        let (gone, new) = match new
            .as_ref()
            .filter(|row| row.table == ROW_CHANGES)
            .and_then(row_change)
        {
            Some((gone, new)) => (Some(gone), new),
            None => (decode(line)?, new),
        };
        let table = match (&gone, &new) {
            (Some(DecodedChange::Emptied { .. }), _) => return self.abandon(),
            (Some(DecodedChange::Gone { table, .. }), _) => table.clone(),
            (None, Some(row)) => row.table.clone(),
            (None, None) => return Ok(()),
        };
        let Some(names) = keys.get(&table).filter(|names| !names.is_empty()) else {
            return Ok(());
        };
        self.bytes += line.len();
        let old_key = gone.map(|gone| gone.key(names));
        let new_key = new.as_ref().map(|row| key_of(&row.columns, names));
        let changes_key = old_key.is_some() && new_key.is_some() && old_key != new_key;
        let key = new_key.or(old_key).flatten();
        let Some(key) = key.filter(|_| !changes_key && self.bytes <= BYTES_MAX) else {
            return self.abandon();
        };
        let existed = new.as_ref().is_none_or(|row| !row.inserted);
        let first = ReplayedRow {
            table: table.clone(),
            old: existed.then(|| {
                names
                    .iter()
                    .cloned()
                    .zip(key.iter().cloned().map(Some))
                    .collect()
            }),
            new: None,
        };
        let (place, row) = self.rows.entry((table, key)).or_insert((0, first));
        *place = self.bytes;
        match new {
            Some(new) => row.new.get_or_insert_default().extend(new.columns),
            None => row.new = None,
        }
        Ok(())
    }

    fn abandon(&mut self) -> Result<(), BadLine> {
        (self.rows, self.is_abandoned) = (BTreeMap::new(), true);
        Ok(())
    }

    /// In the order of their last changes.
    #[must_use]
    pub fn into_rows(self) -> Vec<ReplayedRow> {
        let mut rows: Vec<_> = self.rows.into_values().collect();
        rows.sort_by_key(|(place, _)| *place);
        let rows = rows.into_iter().map(|(_, row)| row);
        rows.filter(|row| row.old.is_some() || row.new.is_some())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replayed(changes: &[&str]) -> String {
        let keys = BTreeMap::from([("public.t".to_owned(), vec!["id".to_owned()])]);
        let mut replay = Replay::default();
        for change in changes {
            replay
                .take(&format!("table public.t: {change}"), &keys)
                .unwrap();
        }
        let text = |values: Option<RowValues>| {
            values.map_or("-".to_owned(), |values| {
                values.into_values().flatten().collect()
            })
        };
        let rows = replay.into_rows().into_iter();
        rows.map(|row| format!("{}>{} ", text(row.old), text(row.new)))
            .collect()
    }

    #[test]
    fn each_row_is_written_once_with_its_last_values() {
        let found = replayed(&[
            "INSERT: id[integer]:1 large[text]:'L' v[text]:'a'",
            "UPDATE: id[integer]:2 large[text]:unchanged-toast-datum v[text]:'b'",
            "UPDATE: id[integer]:1 large[text]:unchanged-toast-datum v[text]:'c'",
            "DELETE: id[integer]:3",
            "INSERT: id[integer]:4 large[text]:null v[text]:'d'",
            "DELETE: id[integer]:4",
            "DELETE: id[integer]:5",
            "INSERT: id[integer]:5 large[text]:null v[text]:'e'",
        ]);
        assert_eq!(found, "2>2b ->1Lc 3>- 5>5e ");
    }

    #[test]
    fn a_changed_key_or_a_truncate_leaves_all_to_the_row_check() {
        for change in [
            "UPDATE: old-key: id[integer]:2 new-tuple: id[integer]:3",
            "TRUNCATE: (no-flags)",
        ] {
            assert_eq!(
                replayed(&["DELETE: id[integer]:1", change, "DELETE: id[integer]:4"]),
                ""
            );
        }
    }
}
