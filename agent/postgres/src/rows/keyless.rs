//! Reads and writes the rows of tables without a key.
//!
//! Must not know which rows are right.

use super::Rows;
use super::compare::ComparedTable;
use super::queries::{WHAT, unexpected_result};
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, scalar, sql};
use pgaa_core::keyless::{Bucket, BucketQuery, CountRepair};
use pgaa_core::rows::RowValues;
use std::collections::BTreeMap;
use std::time::SystemTime;
use tokio::sync::Mutex;

/// Pages that one query reads: a few seconds, well within the time for a call between agents.
const PAGES: u32 = 16_384;

/// Bytes of the rows in one answer, but for the last row.
const CONTENT_BYTES: u32 = 1 << 20;

/// The origin of writes that are sent to no member.
const ORIGIN: &str = "pgaa_keyless";

/// One session at a time can use an origin.
static ORIGIN_IN_USE: Mutex<()> = Mutex::const_new(());

/// The results from some pages of a table, by bucket or hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePart<T> {
    /// The table's columns.
    pub shape: ComparedTable,
    /// Where the next part begins; `None` at the table's end.
    pub next_page: Option<u32>,
    /// The result.
    pub found: BTreeMap<u64, T>,
}

/// The queries of `sql/keyless_queries.sql`, in their order.
#[derive(Clone, Copy)]
enum Reading {
    Buckets,
    Contents,
}

type Texts = [Option<String>];

fn number_at(texts: &Texts, index: usize) -> Option<u64> {
    texts.get(index)?.as_ref()?.parse().ok()
}

impl Rows {
    /// Has this table no key?
    pub async fn is_keyless(&self, table: &str) -> Result<bool, SqlError> {
        let row = self
            .pool
            .pooled(Purpose::Compare)
            .optional_row(&sql!("table_is_keyless"), &[&table])
            .await?;
        Ok(row.is_some())
    }

    /// Counts rows by their hashes, from this page on.
    pub async fn buckets(
        &self,
        table: &str,
        query: &BucketQuery,
        page: u32,
    ) -> Result<TablePart<Bucket>, SqlError> {
        let bucket = |texts: &Texts| {
            Some(Bucket {
                rows: number_at(texts, 1)?,
                sum: number_at(texts, 2)?,
            })
        };
        self.read_part(table, page, Reading::Buckets, query, bucket)
            .await
    }

    /// The values of some rows with these hashes, from this page on.
    pub async fn contents(
        &self,
        table: &str,
        hashes: Vec<u64>,
        page: u32,
    ) -> Result<TablePart<RowValues>, SqlError> {
        let values = |texts: &Texts| {
            texts
                .get(1..)?
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| Some((pair[0].clone()?, pair[1].clone())))
                .collect()
        };
        self.read_part(
            table,
            page,
            Reading::Contents,
            &BucketQuery::for_rows(hashes),
            values,
        )
        .await
    }

    async fn read_part<T>(
        &self,
        table: &str,
        page: u32,
        reading: Reading,
        query: &BucketQuery,
        read: impl Fn(&Texts) -> Option<T>,
    ) -> Result<TablePart<T>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let row = session
            .optional_row(&sql!("keyless_queries" of columns), &[&table])
            .await?;
        let row = row.ok_or_else(|| {
            unexpected_result(format!(
                "{table} is not replicated in full here, or has a key; see: pgaa-agent status"
            ))
        })?;
        let (pages, queries): (i64, Vec<String>) =
            (column(WHAT, &row, "pages")?, column(WHAT, &row, "queries")?);
        let next_page = page
            .checked_add(PAGES)
            .filter(|next| i64::from(*next) < pages);
        let last = match reading {
            Reading::Buckets => query.shift,
            Reading::Contents => CONTENT_BYTES,
        };
        let bounds = [
            page,
            next_page.unwrap_or(u32::MAX),
            query.parent_shift,
            last,
        ]
        .map(|one| one.to_string());
        let parents: Vec<String> = query.parents.iter().map(u64::to_string).collect();
        let text = queries
            .get(reading as usize)
            .ok_or_else(|| unexpected_result("a query is missing".to_owned()))?;
        let mut found = BTreeMap::new();
        for one in session
            .query_with(WHAT, text, &[&bounds.as_slice(), &parents])
            .await?
        {
            let texts: Vec<Option<String>> = scalar(WHAT, &one)?;
            let (id, value) = number_at(&texts, 0)
                .zip(read(&texts))
                .ok_or_else(|| unexpected_result("an unreadable row".to_owned()))?;
            found.insert(id, value);
        }
        Ok(TablePart {
            shape: column(WHAT, &row, "shape")?,
            next_page,
            found,
        })
    }

    /// Carries out the orders whose rows this node still has as often as was seen.
    pub async fn repair_counts(
        &self,
        table: &str,
        orders: &[CountRepair],
        rule: &str,
    ) -> Result<(), SqlError> {
        let _alone = ORIGIN_IN_USE.lock().await;
        let query = BucketQuery::for_rows(orders.iter().map(|order| order.hash).collect());
        let (mut counts, mut next) = (BTreeMap::new(), Some(0));
        while let Some(page) = next {
            let part = self.buckets(table, &query, page).await?;
            for (hash, bucket) in part.found {
                *counts.entry(hash).or_insert(0) += bucket.rows;
            }
            next = part.next_page;
        }
        let valid = orders
            .iter()
            .filter(|order| counts.get(&order.hash).unwrap_or(&0) == &order.seen);
        let copies: Vec<_> = valid
            .map(|order| {
                (
                    &order.values,
                    order.right.wrapping_sub(order.seen).cast_signed(),
                )
            })
            .collect();
        let copies = serde_json::json!(copies).to_string();
        let session = self.begin_unsent().await?;
        session
            .rows(&sql!("keyless_repair"), &[&table, &copies, &rule])
            .await?;
        commit_unsent(session).await
    }

    /// When the last change arrived that has found no row.
    pub async fn newest_unapplied(&self) -> Result<Option<SystemTime>, SqlError> {
        let sql = sql!("unapplied_newest");
        let row = self.pool.pooled(Purpose::Queue).row(&sql, &[]).await?;
        scalar(sql.name, &row)
    }

    /// Tries such changes again. Discards those that still find no row and arrived up to `complete`.
    pub async fn settle_unapplied(&self, complete: Option<SystemTime>) -> Result<(), SqlError> {
        let _alone = ORIGIN_IN_USE.lock().await;
        let session = self.begin_unsent().await?;
        session
            .rows(&sql!("unapplied_settle"), &[&complete])
            .await?;
        commit_unsent(session).await
    }

    /// A transaction whose rows are older than any change, like those of a join. Code of users may run in its session.
    async fn begin_unsent(&self) -> Result<Session, SqlError> {
        let session = self.pool.open(Purpose::Copy).await?;
        session
            .row(&sql!(shared "copy_session"), &[&ORIGIN])
            .await?;
        session.row(&sql!(shared "copy_origin"), &[&ORIGIN]).await?;
        session.begin().await?;
        session.row(&sql!(shared "copy_stamp"), &[]).await?;
        Ok(session)
    }
}

async fn commit_unsent(session: Session) -> Result<(), SqlError> {
    session.commit().await?;
    let release = sql!(shared "applying_over");
    session.script(release.name, release.text).await
}
