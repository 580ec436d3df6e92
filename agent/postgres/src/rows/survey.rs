//! Reads many small tables for one question. Writing a table's own queries takes longer than hashing its rows then.

use super::Rows;
use super::compare::ComparedTable;
use super::foreign_keys;
use super::queries::{WHAT, unexpected_result};
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, sql};
use futures_util::future::join_all;
use pgaa_core::verify::{Digest, Range};
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::Row;

/// Hashing a table of this size takes about as long as writing its queries.
const SMALL_BYTES: i64 = 256 << 10;

/// Hashing a table of this size takes about as long as a round trip between sites.
const LIGHT_BYTES: i64 = 8 << 20;

async fn read_small_tables(session: &Session, tables: &[String]) -> Result<Vec<Row>, SqlError> {
    let sql = sql!("small_tables" of columns);
    session.rows(&sql, &[&tables, &SMALL_BYTES]).await
}

impl Rows {
    /// Selects the tables that cost so little that several may be compared at once.
    pub async fn light_tables(&self, tables: &[String]) -> Result<BTreeSet<String>, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Compare), sql!("light_tables"));
        let found = session
            .generate_statements(&sql, &[&tables, &LIGHT_BYTES])
            .await?;
        Ok(found.into_iter().collect())
    }

    /// Hashes those of the tables that are small. Each is a transaction of its own, which can't deadlock with a migration.
    pub async fn digest_small(
        &self,
        tables: &[String],
    ) -> Result<BTreeMap<String, (ComparedTable, Digest)>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let (session, found) = (&session, read_small_tables(&session, tables).await?);
        let digest = |table: Row| async move {
            let query = column(WHAT, &table, "digest_query")?;
            let row = session.query_generated(WHAT, query).await?.pop();
            let row = row.ok_or_else(|| unexpected_result("no row".to_owned()))?;
            let digest = (
                column(WHAT, &table, "shape")?,
                super::compare::read_digest(&row)?,
            );
            Ok((column(WHAT, &table, "name")?, digest))
        };
        // Await all results even if one fails: an early return would leave queries in flight on the session.
        let digests = join_all(found.into_iter().map(digest)).await;
        digests.into_iter().collect()
    }

    /// Selects the tables that are small and violate no foreign key.
    pub async fn small_without_orphans(&self, tables: &[String]) -> Result<Vec<String>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let found = read_small_tables(&session, tables).await?;
        let names = found.iter().map(|table| column(WHAT, table, "name"));
        let mut names: Vec<String> = names.collect::<Result<_, _>>()?;
        for orphans in foreign_keys::in_range(&session, &names, &Range::default()).await? {
            names.retain(|name| *name != orphans.table);
        }
        Ok(names)
    }
}
