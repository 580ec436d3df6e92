//! Rows that refer to nothing. Replication checks no foreign key, and nor does a repair.

use super::Rows;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Params, Session, column, scalar, sql};
use pgaa_core::verify::{Key, Orphans, Range};
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::Row;

/// The operation's name in error messages.
const WHAT: &str = "looking for what rows refer to";

/// Reads the result of a foreign key's query.
fn orphans(
    what: &'static str,
    constraint: &Row,
    rows: &[Row],
) -> Result<Option<Orphans>, SqlError> {
    let keys = rows.iter().map(|row| scalar(what, row));
    let found = Orphans {
        constraint: column(what, constraint, "name")?,
        table: column(what, constraint, "child")?,
        parent: column(what, constraint, "parent")?,
        keys: keys.collect::<Result<_, SqlError>>()?,
    };
    Ok(Some(found).filter(|found| !found.keys.is_empty()))
}

/// The orphans of these tables in a range of their keys.
pub(super) async fn in_range(
    session: &Session,
    tables: &[String],
    range: &Range,
) -> Result<Vec<Orphans>, SqlError> {
    let sql = sql!("foreign_keys" of columns);
    let mut found = Vec::new();
    for row in session.rows(&sql, &[&tables, &false]).await? {
        let bounds: Params<'_> = &[&range.after, &range.upto];
        let rows = session
            .query_with(WHAT, column(sql.name, &row, "range_query")?, bounds)
            .await?;
        found.extend(orphans(sql.name, &row, &rows)?);
    }
    Ok(found)
}

impl Rows {
    /// Looks for rows that refer to nothing: rows of `table` with these keys, and rows of other
    /// tables that refer to these keys.
    pub async fn orphans(&self, table: &str, keys: &[Key]) -> Result<Vec<Orphans>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let sql = sql!("foreign_keys" of columns);
        let flat: Vec<&String> = keys.iter().flatten().collect();
        let mut found = Vec::new();
        for row in session.rows(&sql, &[&vec![table], &true]).await? {
            let query: String = column(sql.name, &row, "keys_query")?;
            let rows = session.query_with(WHAT, &query, &[&flat]).await?;
            found.extend(orphans(sql.name, &row, &rows)?);
        }
        Ok(found)
    }

    /// Looks for rows of `table` in this range of its primary key that refer to nothing.
    pub async fn orphans_in(&self, table: &str, range: &Range) -> Result<Vec<Orphans>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let found = in_range(&session, &[table.to_owned()], range).await?;
        Ok(found)
    }

    /// Does the table have a key? Only then can it be searched by ranges.
    pub async fn has_key(&self, table: &str) -> Result<bool, SqlError> {
        let sql = sql!("has_key");
        scalar(
            sql.name,
            &self
                .pool
                .pooled(Purpose::Compare)
                .row(&sql, &[&table])
                .await?,
        )
    }

    /// Does this table refer to others, or do others refer to it?
    pub async fn has_foreign_keys(&self, table: &str) -> Result<bool, SqlError> {
        let sql = sql!("has_foreign_keys");
        let row = self
            .pool
            .pooled(Purpose::Compare)
            .row(&sql, &[&table])
            .await?;
        scalar(sql.name, &row)
    }

    /// A number that changes whenever a peer's absence ends. `None` while the server runs no lock worker.
    pub async fn last_return(&self) -> Result<Option<i64>, SqlError> {
        let sql = sql!("last_return");
        scalar(
            sql.name,
            &self.pool.pooled(Purpose::Observe).row(&sql, &[]).await?,
        )
    }

    /// The tables with a foreign key to columns other than the parent's key. Each comes with a number that changes when a referenced value
    /// may have been removed.
    pub async fn tables_referring_to_values(&self) -> Result<BTreeMap<String, i64>, SqlError> {
        let sql = sql!("tables_referring_to_values");
        let rows = self.pool.pooled(Purpose::Compare).rows(&sql, &[]).await?;
        rows.iter()
            .map(|row| {
                Ok((
                    column(sql.name, row, "name")?,
                    column(sql.name, row, "removals")?,
                ))
            })
            .collect()
    }

    /// The tables whose rows can be orphans.
    pub async fn referring_tables(&self) -> Result<BTreeSet<String>, SqlError> {
        let sql = sql!("tables_referring");
        let rows = self.pool.pooled(Purpose::Compare).rows(&sql, &[]).await?;
        rows.iter().map(|row| scalar(sql.name, row)).collect()
    }
}
