//! Picks the changes of some tables from what `test_decoding` prints of a skipped transaction: late rows that the row check
//! can't bring to their table.

use super::decoded::{BadLine, DecodedChange, decode, written};
use super::{ReplayedRow, row_change};
use std::collections::BTreeSet;

/// What a line is.
#[derive(Debug, PartialEq, Eq)]
pub enum Picked {
    /// A change of one of the tables.
    Change(ReplayedRow),
    /// A line about one of them that adds nothing to a change.
    Nothing,
    /// Any other line.
    Other,
}

/// The tables.
#[derive(Debug, Default)]
pub struct StrandedTables {
    names: BTreeSet<String>,
    /// Those whose updates and deletes come through `pgaa.row_change`. Their own lines repeat a part of that.
    with_messages: BTreeSet<String>,
}

impl StrandedTables {
    /// The names are quoted where needed.
    #[must_use]
    pub fn new(names: BTreeSet<String>) -> StrandedTables {
        StrandedTables {
            names,
            with_messages: BTreeSet::new(),
        }
    }

    /// Takes one line.
    pub fn pick(&mut self, line: &str) -> Result<Picked, BadLine> {
        if self.names.is_empty() {
            return Ok(Picked::Other);
        }
        let row = written(line)?;
        let message = row.as_ref().and_then(row_change);
        let is_message = message.is_some();
        let (gone, new) = match message {
            Some((gone, new)) => (Some(gone), new),
            None => (decode(line)?, row),
        };
        let (table, old) = match (gone, &new) {
            (Some(DecodedChange::Gone { table, columns }), _) => {
                let old = columns.into_iter().map(|(name, value)| (name, Some(value)));
                (table, Some(old.collect()))
            }
            (_, Some(new)) => (
                new.table.clone(),
                (!new.inserted).then(|| new.columns.clone()),
            ),
            _ => return Ok(self.without_row(line)),
        };
        if !self.names.contains(&table) {
            return Ok(Picked::Other);
        }
        if is_message {
            self.with_messages.insert(table.clone());
        } else if old.is_some() && self.with_messages.contains(&table) {
            return Ok(Picked::Nothing);
        }
        let new = new.map(|row| row.columns);
        Ok(Picked::Change(ReplayedRow { table, old, new }))
    }

    /// A `TRUNCATE` must not empty the table that has the name now.
    fn without_row(&self, line: &str) -> Picked {
        match decode(line) {
            Ok(Some(DecodedChange::Emptied { tables }))
                if tables.iter().all(|table| self.names.contains(table)) =>
            {
                Picked::Nothing
            }
            _ => Picked::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_the_tables_is_picked_once() {
        let mut tables = StrandedTables::new(BTreeSet::from(["public.t".to_owned()]));
        let picked = [
            "table public.other: INSERT: id[integer]:1",
            "table public.t: INSERT: id[integer]:1",
            "table public.t: DELETE: id[integer]:2",
            "table pgaa.row_change: INSERT: relation[text]:'public.t' old_row[text[]]:'{id,3}' new_row[text[]]:'{id,4}'",
            "table public.t: UPDATE: id[integer]:4",
            "table public.t: TRUNCATE: (no-flags)",
        ]
        .map(|line| match tables.pick(line).unwrap() {
            Picked::Change(row) => [row.old, row.new]
                .map(|row| row.and_then(|row| row["id"].clone()).unwrap_or_default())
                .join(">"),
            other @ (Picked::Nothing | Picked::Other) => format!("{other:?}"),
        });
        assert_eq!(picked, ["Other", ">1", "2>", "3>4", "Nothing", "Nothing"]);
    }
}
