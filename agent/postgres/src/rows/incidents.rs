//! Stores incidents (`pgaa.incident`), and carries out decisions on them.
//!
//! Must not know how they are found.

use super::Rows;
use super::queue::QueuedRow;
use super::queue::as_json;
use super::write_back::AS_OWNER;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Params, Session, column, scalar, sql};
use crate::source::Source;
use pgaa_core::rows::RowValues;
use pgaa_core::rows::incident::IncidentCounts;
use pgaa_core::verify::{Key, Orphans};
use serde::{Deserialize, Serialize};

/// Incidents that share a transaction. A batch that fails is halved.
const REMEDIED_TOGETHER: usize = 200;

/// An undecided incident.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Incident {
    /// The number, the same on all nodes.
    pub id: i64,
    /// See [`IncidentCounts`].
    pub kind: String,
    /// When it was recorded.
    pub recorded_at: String,
    /// The table of its row.
    pub table: String,
    /// The key of its row.
    pub key: Key,
    /// The table of the other row.
    pub other_table: String,
    /// The key of the other row; an orphan has none.
    pub other_key: Option<Key>,
    /// The reason why a late row was affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The version that lost a collision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_row: Option<RowValues>,
    /// The changes of a withdrawn commit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<WithdrawnChange>,
    /// The first large objects that a withdrawn commit has changed. Those changes stay.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub large_objects: Vec<u32>,
    /// The tables and keys of the first rows that the home of a withdrawn commit wrote after it, in commits that stay.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub later_rows: Vec<(String, Key)>,
    /// The first versions that have lost a conflict, as far as this node has seen them. A delete has only its key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_rows: Vec<RowValues>,
}

/// An insert has no old row, a delete no new one, and `TRUNCATE` neither.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WithdrawnChange {
    /// The table.
    pub table: String,
    /// The key of its row, or all of it if the table has no primary key.
    pub old_row: Option<RowValues>,
    /// The row afterwards.
    pub new_row: Option<RowValues>,
}

/// The undecided incidents of one table and kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct IncidentCount {
    /// The present name.
    pub table: String,
    /// See [`IncidentCounts`].
    pub kind: String,
    /// How many there are.
    pub count: i64,
    /// The numbers of the oldest ten.
    pub first: Vec<i64>,
}

/// A decision that changes rows.
#[derive(Debug, Clone, Copy)]
pub enum Remedy<'a> {
    /// Write the lost version back, with these values changed.
    Restore(&'a RowValues),
    /// Make the rows that refer to the lost row refer to the winner.
    Merge,
}

/// A row that a node has moved: table, key, where to, and when (microseconds).
type Move = (String, Key, (String, Key), i64);

impl Rows {
    /// The undecided incidents, and whether this node has some to publish.
    pub async fn incident_counts(&self) -> Result<(IncidentCounts, bool), SqlError> {
        let sql = sql!("incident_counts");
        let row = self.pool.pooled(Purpose::Change).row(&sql, &[]).await?;
        let count = |name| column(sql.name, &row, name).map(i64::unsigned_abs);
        let counts = IncidentCounts {
            removed: count("removed")?,
            undone: count("undone")?,
            orphan: count("orphan")?,
            split: count("split")?,
            late: count("late")?,
            set_aside: count("set_aside")?,
            merged: count("merged")?,
            counter: count("counter")?,
            restored: count("restored")?,
            conflict: count("conflict")?,
        };
        Ok((counts, column(sql.name, &row, "has_outbox")?))
    }

    /// Sends this node's incidents to all members, which must have the table.
    pub async fn publish_incidents(&self) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Long)
            .rows(&sql!("incidents_publish"), &[])
            .await?;
        Ok(())
    }

    /// Does this node have a late commit that its home has yet to replay? See `docs/design/late-commits.md`.
    pub async fn has_pending_commits(&self) -> Result<bool, SqlError> {
        let (sql, session) = (
            sql!(shared "has_pending_commits"),
            self.pool.pooled(Purpose::Change),
        );
        scalar(sql.name, &session.row(&sql, &[&None::<i64>]).await?)
    }

    /// The oldest undecided incidents, with this number or of this kind. Only one that is asked for by number has its lost row.
    pub async fn open_incidents(
        &self,
        id: Option<i64>,
        kind: Option<&str>,
        limit: i64,
    ) -> anyhow::Result<Vec<Incident>> {
        let found = self
            .pool
            .pooled(Purpose::Change)
            .generate_statements(&sql!("incidents_open"), &[&id, &kind, &limit])
            .await?;
        found
            .iter()
            .map(|json| Ok(serde_json::from_str(json)?))
            .collect()
    }

    /// Records rows that refer to nothing. Returns the keys of those that were not known.
    pub async fn record_orphans(&self, orphans: &Orphans) -> Result<Vec<Key>, SqlError> {
        let sql = sql!("incident_orphans");
        let values: Params<'_> = &[&orphans.table, &as_json(&orphans.keys)?, &orphans.parent];
        let rows = self.pool.pooled(Purpose::Change).rows(&sql, values).await?;
        rows.iter().map(|row| scalar(sql.name, row)).collect()
    }

    /// Records that a change at this time has made two rows of one.
    pub async fn record_split(
        &self,
        mut rows: [&(String, Key); 2],
        at_us: i64,
    ) -> Result<(), SqlError> {
        rows.sort();
        let [(table, key), (other_table, other_key)] = rows;
        self.pool
            .pooled(Purpose::Change)
            .rows(
                &sql!("incident_split"),
                &[table, key, other_table, other_key, &at_us],
            )
            .await?;
        Ok(())
    }

    /// Records that rows are restored which may have been deleted.
    pub async fn record_restored(&self, table: &str) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Change)
            .rows(&sql!("incident_restored"), &[&table])
            .await
            .map(drop)
    }

    /// Closes these incidents, or all, without changing a row. Returns how many there were.
    pub async fn close_incidents(
        &self,
        ids: Option<&[i64]>,
        decision: &str,
    ) -> Result<i64, SqlError> {
        let sql = sql!("incidents_decide");
        let row = self
            .pool
            .pooled(Purpose::Long)
            .row(&sql, &[&ids, &decision])
            .await?;
        scalar(sql.name, &row)
    }

    /// The groups of undecided incidents, the one with the oldest first.
    pub async fn incident_groups(&self) -> anyhow::Result<Vec<IncidentCount>> {
        let found = self
            .pool
            .pooled(Purpose::Long)
            .generate_statements(&sql!("incident_groups"), &[])
            .await?;
        found
            .iter()
            .map(|json| Ok(serde_json::from_str(json)?))
            .collect()
    }

    /// The numbers of the undecided incidents of a table and a kind, if that is among `kinds`. `None` stands for all.
    pub async fn incident_ids(
        &self,
        table: Option<&str>,
        kind: Option<&str>,
        kinds: Option<&[&str]>,
    ) -> Result<Vec<i64>, SqlError> {
        let sql = sql!("incident_ids");
        let row = self
            .pool
            .pooled(Purpose::Long)
            .row(&sql, &[&table, &kind, &kinds])
            .await?;
        scalar(sql.name, &row)
    }

    /// Closes a published incident and changes the rows, in one transaction that all nodes get.
    pub async fn remedy_incident(&self, id: i64, remedy: Remedy<'_>) -> anyhow::Result<()> {
        let failed = self.remedy_incidents(&[id], remedy).await?.pop();
        failed.map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Applies a remedy to several incidents. Returns those that have failed.
    pub async fn remedy_incidents(
        &self,
        ids: &[i64],
        remedy: Remedy<'_>,
    ) -> Result<Vec<(i64, anyhow::Error)>, SqlError> {
        let (mut usable, mut failed) = (None, Vec::new());
        let mut batches: Vec<&[i64]> = ids.chunks(REMEDIED_TOGETHER).rev().collect();
        while let Some(batch) = batches.pop() {
            // Not from the pool, and not again after an error: code of users runs in it.
            let session = match usable.take() {
                Some(session) => session,
                None => self.pool.open(Purpose::WriteBack).await?,
            };
            match (remedy_in(&session, batch, remedy).await, batch) {
                (Ok(()), _) => usable = Some(session),
                (Err(error), [id]) => failed.push((*id, error)),
                (Err(_), _) => batches.extend(batch.chunks(batch.len().div_ceil(2)).rev()),
            }
        }
        Ok(failed)
    }

    /// A row as it is now, if it exists.
    pub async fn current_row(&self, table: &str, key: &Key) -> anyhow::Result<Option<RowValues>> {
        let session = self.pool.open(Purpose::WriteBack).await?;
        let sql = sql!("incident_row_query" of columns);
        let Some(row) = session.optional_row(&sql, &[&table, key]).await? else {
            return Ok(None);
        };
        let (owner, query): (&str, &str) = (
            column(sql.name, &row, "owner")?,
            column(sql.name, &row, "query")?,
        );
        let Some(found) = session
            .optional_row(&AS_OWNER, &[&owner, &query, key, key])
            .await?
        else {
            return Ok(None);
        };
        Ok(serde_json::from_str(
            &scalar::<Vec<String>>(sql.name, &found)?.concat(),
        )?)
    }
}

async fn remedy_in(session: &Session, ids: &[i64], remedy: Remedy<'_>) -> anyhow::Result<()> {
    let (decision, changes) = match remedy {
        Remedy::Restore(changes) => ("restored", Some(as_json(changes)?)),
        Remedy::Merge => ("merged", None),
    };
    session.begin().await?;
    let decided = session
        .rows(&sql!("incident_decide"), &[&ids, &decision])
        .await?;
    anyhow::ensure!(decided.len() == ids.len(), "it was decided meanwhile");
    let (sql, none) = (sql!("incident_statements"), None::<Vec<String>>);
    for row in session.rows(&sql, &[&ids, &changes]).await? {
        let (owner, statement): (&str, &str) = (
            column(sql.name, &row, "owner")?,
            column(sql.name, &row, "statements")?,
        );
        session
            .rows(&AS_OWNER, &[&owner, &statement, &none, &none])
            .await?;
    }
    Ok(session.commit().await?)
}

impl Source {
    /// Returns the queued rows that the other member has moved.
    pub async fn moves(&self, rows: &[&QueuedRow]) -> anyhow::Result<Vec<Move>> {
        // This connection can't bind values; these are UUIDs.
        let digests: Vec<String> = rows.iter().map(|row| row.digest.to_string()).collect();
        let query = include_str!("sql/source_moves.sql")
            .replace(":digests", &format!("'{{{}}}'", digests.join(",")));
        Ok(serde_json::from_str(&self.query_text(&query).await?)?)
    }
}
