//! Stored generated values. A row keeps those of its author: their functions may have been replaced since, or depend on the
//! author's session.

use super::{Column, Table, Values};
use crate::pg::generated::compute_value;
use crate::pg::{self, Row};
use pgrx::pg_sys::Datum;

impl<'t> Table<'t> {
    pub fn generated_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns().filter(|column| column.is_generated)
    }

    /// The columns that a generated one reads.
    pub fn inputs_of(&self, generated: &Column) -> impl Iterator<Item = &Column> {
        let inputs = generated.inputs.as_deref().unwrap_or_default();
        self.columns()
            .filter(|column| inputs.contains(&column.number))
    }

    /// As [`Table::form`], for a row that is to be stored: it also gets the generated values that aren't given.
    pub fn complete(&self, values: &Values<'_>, base: Option<Row>) -> Row<'t> {
        let row = self.form(values, base);
        let is_missing = |column: &&Column| {
            values
                .iter()
                .all(|(given, _)| given.number != column.number)
        };
        let missing = self.generated_columns().filter(is_missing);
        let added: Values = missing
            .map(|column| (column, self.generated_value(column, row, base)))
            .collect();
        if added.is_empty() {
            row
        } else {
            self.form(&added, Some(row))
        }
    }

    /// The value in `base` if that has the same inputs as `row`. Otherwise it is computed.
    pub fn generated_value(&self, column: &Column, row: Row, base: Option<Row>) -> Option<Datum> {
        match base.filter(|base| {
            !self
                .inputs_of(column)
                .any(|input| input.differs(*base, row))
        }) {
            Some(base) => base.datum(column.number),
            None => pg::with_transaction_snapshot(|| compute_value(row, column.number)),
        }
    }

    /// The derived values that an update sends: those that the receiver can't take from the old row.
    pub fn derived_changes(&self, old: Row, new: Row) -> Values<'_> {
        let is_changed = |column: &&Column| {
            self.inputs_of(column)
                .chain([*column])
                .any(|it| it.differs(old, new))
        };
        let derived = self
            .generated_columns()
            .filter(|column| self.is_derived(column));
        derived
            .filter(is_changed)
            .map(|column| (column, new.datum(column.number)))
            .collect()
    }
}
