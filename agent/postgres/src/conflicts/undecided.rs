//! Conflicts that wait for a decision (`pgaa.undecided`).
//!
//! Must not know who decides.

use super::Conflicts;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};
use pgaa_core::conflicts::undecided::UndecidedConflict;
use pgaa_core::rows::RowValues;
use pgaa_core::verify::Key;

/// A row as PostgreSQL reads it: `(5,"a ""b""",)`.
fn row_text(columns: &[String], values: &RowValues) -> String {
    let value = |name: &String| match values.get(name) {
        Some(Some(text)) => {
            let text = text.replace('\\', "\\\\").replace('"', "\"\"");
            format!("\"{text}\"")
        }
        Some(None) | None => String::new(),
    };
    let values: Vec<String> = columns.iter().map(value).collect();
    format!("({})", values.join(","))
}

impl Conflicts {
    /// The conflicts that wait, oldest first.
    pub async fn undecided(&self) -> Result<Vec<UndecidedConflict>, SqlError> {
        let sql = sql!("undecided");
        let rows = self.pool.pooled(Purpose::Record).rows(&sql, &[]).await?;
        let one = |row| {
            let text: String = scalar(sql.name, row)?;
            serde_json::from_str(&text).map_err(|error| SqlError::Unexpected {
                what: sql.name,
                found: format!("{error} in {text}"),
            })
        };
        rows.iter().map(one).collect()
    }

    /// Forgets one that is decided; without a number all of them.
    pub async fn forget_undecided(&self, id: Option<i64>) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Change)
            .rows(&sql!("undecided_drop"), &[&id])
            .await?;
        Ok(())
    }

    /// Writes the older row of one over the later one, as a new change that all nodes get. `unless_changed`: only if
    /// that is still as it was. Says whether it was written.
    pub async fn write_older_row(
        &self,
        one: &UndecidedConflict,
        older: &RowValues,
        key: &Key,
        unless_changed: bool,
    ) -> Result<bool, SqlError> {
        let sql = sql!("table_columns");
        let row = self
            .pool
            .pooled(Purpose::Observe)
            .row(&sql, &[&one.quoted])
            .await?;
        let columns: Vec<String> = scalar(sql.name, &row)?;
        let found = self
            .rows
            .whole_rows(&one.quoted, std::slice::from_ref(key))
            .await?;
        let written = match found.first() {
            None if unless_changed => return Ok(false),
            None => {
                let row = row_text(&columns, older);
                self.rows.write_deleted(&one.quoted, &[row]).await?
            }
            Some(later) if unless_changed && later.xmin != one.local_xid.to_string() => {
                return Ok(false);
            }
            Some(later) => {
                // Large values that the older change has left as they were were not sent.
                let mut values: RowValues = serde_json::from_str(&later.values).unwrap_or_default();
                values.extend(older.clone());
                let (row, seen) = (row_text(&columns, &values), later.xmin.clone());
                self.rows
                    .write_changed(&one.quoted, &[row], &[seen])
                    .await?
            }
        };
        Ok(!written.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_written_as_postgresql_reads_it() {
        let columns = ["id", "v", "gap", "new"].map(str::to_owned);
        let values = [
            ("id", Some("5")),
            ("v", Some("a \"b\" \\c,)")),
            ("gap", None),
        ];
        let values = values.map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        let row = row_text(&columns, &values.into());
        assert_eq!(row, r#"("5","a ""b"" \\c,)",,)"#);
    }
}
