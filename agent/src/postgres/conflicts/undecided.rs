//! Conflicts that wait for a decision (`pgaa.undecided`), and the older rows of them: their authors keep the WAL that
//! tells these rows for a while.
//!
//! Must not know who decides.

use super::history::json;
use crate::postgres::Postgres;
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{Session, SqlError, column, sql};
use crate::postgres::replication::own_slots;
use pgaa_core::conflicts::undecided::Undecided;
use pgaa_core::ids::Lsn;
use pgaa_core::rows::RowValues;
use pgaa_core::verify::Key;
use tokio_postgres::types::PgLsn;

/// The slot that keeps the WAL.
pub const CONFLICTS_SLOT: &str = "pgaa_conflicts";

/// Adds conflicts, in whichever transaction the session is in.
pub(in crate::postgres) async fn add(
    session: &Session,
    undecided: &[Undecided],
) -> Result<(), SqlError> {
    if undecided.is_empty() {
        return Ok(());
    }
    let sql = sql!("undecided_insert");
    let rows = json(sql.name, undecided)?;
    session.rows(&sql, &[&rows]).await.map(drop)
}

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

impl Postgres {
    /// The conflicts that wait, oldest first.
    pub async fn undecided(&self) -> Result<Vec<Undecided>, SqlError> {
        let sql = sql!("undecided");
        let rows = self.pooled(Purpose::Record).rows(&sql, &[]).await?;
        let one = |row| {
            let text: String = column(sql.name, row, 0)?;
            serde_json::from_str(&text).map_err(|error| SqlError::Unexpected {
                what: sql.name,
                found: format!("{error} in {text}"),
            })
        };
        rows.iter().map(one).collect()
    }

    /// Keeps the older row of one.
    pub async fn keep_older_row(&self, id: i64, row: &RowValues) -> Result<(), SqlError> {
        let sql = sql!("undecided_row");
        let row = json(sql.name, row)?;
        self.pooled(Purpose::Change)
            .rows(&sql, &[&id, &row])
            .await?;
        Ok(())
    }

    /// Forgets one that is decided; without a number all of them.
    pub async fn forget_undecided(&self, id: Option<i64>) -> Result<(), SqlError> {
        self.pooled(Purpose::Change)
            .rows(&sql!("undecided_drop"), &[&id])
            .await?;
        Ok(())
    }

    /// Writes the older row of one over the later one, as a new change that all nodes get. `unless_changed`: only if
    /// that is still as it was. Says whether it was written.
    pub async fn write_older_row(
        &self,
        one: &Undecided,
        older: &RowValues,
        key: &Key,
        unless_changed: bool,
    ) -> Result<bool, SqlError> {
        let table = (one.schema.clone(), one.table.clone());
        let shapes = self.shapes(std::slice::from_ref(&table)).await?;
        let shape = shapes.get(&table).ok_or_else(|| SqlError::Unexpected {
            what: "deciding a conflict",
            found: format!("there is no table {} any more", one.quoted),
        })?;
        let columns: Vec<String> = shape.columns.iter().map(|c| c.name.clone()).collect();
        let found = self
            .whole_rows(&one.quoted, std::slice::from_ref(key))
            .await?;
        let written = match found.first() {
            None if unless_changed => return Ok(false),
            None => {
                let row = row_text(&columns, older);
                self.write_deleted(&one.quoted, &[row]).await?
            }
            Some(later) if unless_changed && later.xmin != one.local_xid.to_string() => {
                return Ok(false);
            }
            Some(later) => {
                // Large values that the older change has left as they were are not in the WAL.
                let mut values: RowValues = serde_json::from_str(&later.values).unwrap_or_default();
                values.extend(older.clone());
                let (row, seen) = (row_text(&columns, &values), later.xmin.clone());
                self.write_changed(&one.quoted, &[row], &[seen]).await?
            }
        };
        Ok(!written.is_empty())
    }

    /// Keeps the WAL from here on that others may ask for. Returns up to where all of them have it now.
    pub async fn keep_wal_of_conflicts(&self) -> Result<Lsn, SqlError> {
        let session = self.take(Purpose::Long).await?;
        let slot = sql!(shared "deletes_slot");
        let found = session.maybe(&slot, &[&CONFLICTS_SLOT]).await?;
        let readable = match &found {
            Some(row) => column::<bool>(slot.name, row, 0)?,
            None => false,
        };
        if !readable {
            session
                .rows(&sql!(shared "slot_drop"), &[&CONFLICTS_SLOT])
                .await?;
            let create = sql!(shared "deletes_slot_create");
            session.rows(&create, &[&CONFLICTS_SLOT]).await?;
        }
        let sql = sql!("confirmed_by_all");
        let row = session.row(&sql, &[]).await?;
        self.give_back(session);
        let confirmed: PgLsn = column(sql.name, &row, 0)?;
        Ok(Lsn(confirmed.into()))
    }

    /// The WAL up to there is not needed any more.
    pub async fn release_wal_of_conflicts(&self, upto: Lsn) -> Result<(), SqlError> {
        let session = self.take(Purpose::Decode).await?;
        own_slots::release(&session, CONFLICTS_SLOT, upto.0.into()).await?;
        self.give_back(session);
        Ok(())
    }

    /// Nobody asks for older rows any more.
    pub async fn forget_wal_of_conflicts(&self) -> Result<(), SqlError> {
        self.pooled(Purpose::Change)
            .rows(&sql!(shared "slot_drop"), &[&CONFLICTS_SLOT])
            .await?;
        Ok(())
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
