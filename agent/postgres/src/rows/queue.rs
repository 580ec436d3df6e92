//! The list of rows that may not be the same on all nodes (`pgaa.suspects`).
//!
//! Must not know why a row is queued, or how it is resolved.

use super::Rows;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, Sql, column, scalar, sql};
use pgaa_core::rows::{ORDER_MAX, ORDERED_FOR, QueueReason, QueuedKey};
use pgaa_core::verify::Key;
use serde::Serialize;
use std::time::Duration;
use uuid::Uuid;

/// A row of the list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedRow {
    /// schema.table, quoted where needed.
    pub table: String,
    /// See [`QueuedKey::key`].
    pub key: Key,
    /// See [`QueuedKey::cut`].
    pub cut: bool,
    /// How long ago this node last ordered repairs of it.
    pub ordered: Option<Duration>,
    /// Was it named because a member was removed? See [`QueueReason::Lost`].
    pub lost: bool,
    /// See [`QueuedKey::moved_to`].
    pub moved_to: Option<(String, Key)>,
    pub(crate) digest: Uuid,
    queued_us: i64,
    skipped_us: Option<i64>,
    /// See [`QueuedKey::deleted_us`].
    pub deleted_us: Option<i64>,
}

impl QueuedRow {
    /// When it was named last, microseconds of the server's clock: stands for this naming.
    #[must_use]
    pub fn queued_us(&self) -> i64 {
        self.queued_us
    }

    /// A row of the table, with what is known of the changes that this node has skipped.
    #[must_use]
    pub fn entry_for_key(&self, key: &Key, by: QueueReason) -> QueuedKey {
        QueuedKey {
            skipped_us: self.skipped_us,
            deleted_us: self.skipped_us.and(self.deleted_us),
            ..QueuedKey::row(&self.table, key, by)
        }
    }

    /// The entry for this row's whole table.
    #[must_use]
    pub fn whole_table_entry(&self) -> QueuedKey {
        let by = if self.lost {
            QueueReason::Lost
        } else {
            QueueReason::Schema
        };
        QueuedKey {
            skipped_us: self.skipped_us,
            deleted_us: self.skipped_us.and(self.deleted_us),
            ..QueuedKey::whole_table(&self.table, by)
        }
    }

    /// Is the whole table meant?
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.key.is_empty()
    }
}

/// Queues rows in the session's current transaction. If they come from a reading, its position is stored in the same
/// transaction, so that none is lost.
pub(crate) async fn enqueue_keys(session: &Session, keys: &[QueuedKey]) -> Result<(), SqlError> {
    if keys.is_empty() {
        return Ok(());
    }
    enqueue_json(session, &as_json(keys)?).await
}

/// Queues a list of keys that is JSON already.
pub(crate) async fn enqueue_json(session: &Session, named: &str) -> Result<(), SqlError> {
    session
        .rows(&sql!("suspects_name"), &[&named])
        .await
        .map(drop)
}

/// Names all replicated tables, likewise. Asks the server which they are: an agent that has just
/// started doesn't know yet.
pub(crate) async fn enqueue_all_tables(session: &Session, by: QueueReason) -> Result<(), SqlError> {
    let sql = sql!("suspects_name_all");
    session.rows(&sql, &[&by.label()]).await.map(drop)
}

impl Rows {
    /// Counts the queued rows and the unread conflicts, up to `most`.
    pub async fn pending_count(&self, most: i64) -> Result<u64, SqlError> {
        let sql = sql!("pending_count");
        let row = self.pool.pooled(Purpose::Queue).row(&sql, &[&most]).await?;
        scalar(sql.name, &row).map(i64::unsigned_abs)
    }

    /// Has all replicated tables compared as a whole.
    pub async fn queue_all_tables(&self, by: QueueReason) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Queue).await?;
        enqueue_all_tables(&session, by).await?;
        Ok(())
    }

    /// Queues rows for comparison.
    pub async fn enqueue_keys(&self, keys: &[QueuedKey]) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Queue).await?;
        enqueue_keys(&session, keys).await?;
        Ok(())
    }

    /// The oldest queued rows, followed by whole tables. They stay in the queue.
    pub async fn queued_rows(&self, count_max: i64) -> Result<Vec<QueuedRow>, SqlError> {
        let sql = sql!("suspects_take");
        let rows = self
            .pool
            .pooled(Purpose::Queue)
            .rows(&sql, &[&count_max])
            .await?;
        let one = |row| {
            Ok(QueuedRow {
                table: column(sql.name, row, "relation")?,
                key: column(sql.name, row, "key")?,
                cut: column(sql.name, row, "cut")?,
                digest: column(sql.name, row, "digest")?,
                queued_us: column(sql.name, row, "queued_us")?,
                ordered: column::<Option<i64>>(sql.name, row, "ordered")?
                    .map(|age_ms| Duration::from_millis(u64::try_from(age_ms).unwrap_or(0))),
                skipped_us: column(sql.name, row, "skipped_us")?,
                deleted_us: column(sql.name, row, "deleted_us")?,
                lost: column(sql.name, row, "lost")?,
                moved_to: column::<Option<&str>>(sql.name, row, "moved_to")?
                    .and_then(|json| serde_json::from_str(json).ok()),
            })
        };
        rows.iter().map(one).collect()
    }

    /// Are there any that a removed member may have written last?
    pub async fn has_lost_queued_keys(&self) -> Result<bool, SqlError> {
        let sql = sql!("suspects_lost");
        let row = self.pool.pooled(Purpose::Queue).row(&sql, &[]).await?;
        scalar(sql.name, &row)
    }

    /// A table whose rows have waited longer than this for a comparison.
    pub async fn overdue_table(&self, wait_max: Duration) -> Result<Option<String>, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Queue), sql!("suspects_overdue"));
        let rows = session.rows(&sql, &[&wait_max.as_secs_f64()]).await?;
        rows.first().map(|row| scalar(sql.name, row)).transpose()
    }

    /// How many rows are in the list, counted up to `count_max`.
    pub async fn count_queued_keys(&self, count_max: i64) -> Result<u64, SqlError> {
        let sql = sql!("suspects_count");
        let row = self
            .pool
            .pooled(Purpose::Queue)
            .row(&sql, &[&count_max])
            .await?;
        Ok(scalar::<i64>(sql.name, &row)?.unsigned_abs())
    }

    /// Dequeues keys that are equal on all nodes.
    pub async fn settle_queued_keys(&self, settled: &[QueuedRow]) -> Result<(), SqlError> {
        self.close_queued_keys(&sql!("suspects_settle"), settled)
            .await
    }

    /// Parks keys that are equal on the nodes that answer.
    pub async fn park_keys(&self, settled: &[QueuedRow]) -> Result<(), SqlError> {
        self.close_queued_keys(&sql!("suspects_park"), settled)
            .await
    }

    /// Queues the parked rows again.
    pub async fn unpark_keys(&self) -> Result<(), SqlError> {
        // There may be millions.
        let session = self.pool.take(Purpose::Copy).await?;
        session.rows(&sql!("suspects_unpark"), &[]).await.map(drop)
    }

    async fn close_queued_keys(&self, how: &Sql, settled: &[QueuedRow]) -> Result<(), SqlError> {
        let times: Vec<i64> = settled.iter().map(|queued| queued.queued_us).collect();
        let (tables, digests) = tables_and_ids(settled);
        self.pool
            .pooled(Purpose::Queue)
            .rows(how, &[&tables, &digests, &times])
            .await?;
        Ok(())
    }

    /// Repairs of these rows are being ordered, and the orders are valid for so long.
    pub async fn order_repairs(
        &self,
        table: &str,
        keys: &[Key],
        valid: Duration,
    ) -> Result<(), SqlError> {
        let sql = sql!("suspects_order");
        let keys = as_json(keys)?;
        let longer = valid.saturating_sub(ORDER_MAX).as_secs_f64();
        self.pool
            .pooled(Purpose::Queue)
            .rows(&sql, &[&table, &keys, &longer])
            .await?;
        Ok(())
    }

    /// Nobody waits any more for repairs of these.
    pub async fn end_orders(&self, over: &[QueuedRow]) -> Result<(), SqlError> {
        let (tables, digests) = tables_and_ids(over);
        self.pool
            .pooled(Purpose::Queue)
            .rows(
                &sql!("suspects_orders_over"),
                &[&tables, &digests, &ORDERED_FOR.as_secs_f64()],
            )
            .await?;
        Ok(())
    }

    /// Moves keys to the end of the queue.
    pub async fn postpone_keys(&self, open: &[QueuedRow]) -> Result<(), SqlError> {
        let (tables, digests) = tables_and_ids(open);
        self.pool
            .pooled(Purpose::Queue)
            .rows(&sql!("suspects_put_off"), &[&tables, &digests])
            .await?;
        Ok(())
    }
}

/// A list for the server, which has no type for lists of lists of different lengths.
pub(crate) fn as_json<T: Serialize + ?Sized>(list: &T) -> Result<String, SqlError> {
    serde_json::to_string(list).map_err(|error| SqlError::Unexpected {
        what: "naming rows",
        found: format!("they can't be written as JSON: {error}"),
    })
}

fn tables_and_ids(queued: &[QueuedRow]) -> (Vec<&str>, Vec<Uuid>) {
    let columns = queued.iter().map(|one| (one.table.as_str(), one.digest));
    columns.unzip()
}
