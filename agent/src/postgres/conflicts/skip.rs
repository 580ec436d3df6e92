//! The way past a transaction of another node that an apply worker can't apply: one local transaction stands in
//! its place.
//!
//! Must not know why it can't be applied, nor whether it may be left behind.

use super::Conflicts;
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{Session, SqlError, column, sql};
use crate::postgres::client::spool::Spool;
use crate::postgres::rows::queue;
use pgaa_core::ids::Lsn;
use pgaa_core::rows::{ReplayedRow, RowValues, Suspect};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio_postgres::types::{PgLsn, ToSql};

/// SQLSTATE of an origin that a worker holds.
const IN_USE: &str = "55006";

/// How often a worker is asked to release its origin, and how long it may take each time.
const PASS_TRIES: u32 = 20;
const PASS_PAUSE: Duration = Duration::from_millis(100);

/// How long the new worker is waited for: pglogical starts it once somebody has woken it often enough.
const START_MAX: Duration = Duration::from_millis(500);

/// Rows that are inserted at once, and the bytes of their values.
const BATCH_ROWS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

/// A transaction of a provider that a subscription is to leave behind.
#[derive(Debug)]
pub struct SkippedTransaction {
    /// The number of its author's origin.
    pub origin: u32,
    /// Its commit, in its author's WAL.
    pub commit: Lsn,
    /// Its end, there.
    pub end: Lsn,
    /// When it was committed, there; microseconds.
    pub at_us: i64,
    /// The tables that are emptied in its place.
    pub emptied: Vec<String>,
    /// Rows that are inserted in its place, and the tables that get none.
    pub inserted: Option<(Spool, BTreeSet<String>)>,
    /// The rows that it has changed: they are queued in the same transaction that leaves it behind.
    pub changed: Vec<Suspect>,
    /// Those of them that are also written in its place, as far as this server takes them.
    pub replayed: Vec<ReplayedRow>,
    /// Its late changes that become incidents, and the schema version that they were written with.
    pub stranded: Option<(Spool<ReplayedRow>, String)>,
}

/// The query that inserts rows into a table, and the columns whose values it takes.
struct Insert {
    query: String,
    columns: Vec<String>,
}

impl Conflicts {
    /// Has a subscription continue behind a transaction that it can't apply. What that has changed is queued
    /// for comparison. Returns the tables that could not take all rows, because they have others that these
    /// can't exist beside. Fails when it was applied meanwhile.
    pub async fn pass(
        &self,
        name: &str,
        passed: &SkippedTransaction,
    ) -> Result<BTreeSet<String>, SqlError> {
        let mut done = Err(SqlError::Unexpected {
            what: WHAT,
            found: format!(
                "the apply worker of {name} still uses its replication origin: try again"
            ),
        });
        for _ in 0..PASS_TRIES {
            self.replication.rest(name).await?;
            match self.pass_at_rest(passed).await {
                // Its worker runs still, or again.
                Err(SqlError::Refused { sqlstate, .. }) if sqlstate == IN_USE => {
                    tokio::time::sleep(PASS_PAUSE).await;
                }
                other => {
                    done = other;
                    break;
                }
            }
        }
        // Somebody may have enabled it meanwhile: its worker has failed then, and the next would wait.
        self.restart_worker(name).await?;
        done
    }

    /// The tables whose rows can't be left to the row check if they were written with this schema version.
    pub async fn stranded_tables(&self, version: &str) -> Result<BTreeSet<String>, SqlError> {
        let sql = sql!("stranded_tables");
        let rows = self
            .pool
            .pooled(Purpose::Look)
            .rows(&sql, &[&version])
            .await?;
        rows.iter().map(|row| column(sql.name, row, 0)).collect()
    }

    /// The tables whose changes the stand-in must merge: a comparison would lose increments.
    pub async fn merged_tables(&self) -> Result<BTreeSet<String>, SqlError> {
        let sql = sql!("merged_tables");
        let rows = self.pool.pooled(Purpose::Look).rows(&sql, &[]).await?;
        rows.iter().map(|row| column(sql.name, row, 0)).collect()
    }

    /// Starts the apply worker of a subscription again after it has failed. pglogical itself would wait.
    pub async fn restart_worker(&self, name: &str) -> Result<(), SqlError> {
        self.replication.rest(name).await?;
        self.replication.enable(&[name]).await?;
        self.replication
            .start_workers(&[name], START_MAX)
            .await
            .map(drop)
    }

    async fn pass_at_rest(
        &self,
        passed: &SkippedTransaction,
    ) -> Result<BTreeSet<String>, SqlError> {
        // Code of users may run in it: it ends here.
        let session = self.pool.open(Purpose::Apply).await?;
        let full = pass_in(&session, passed).await?;
        // The worker waits for the origin.
        session
            .script(WHAT, sql!(shared "applying_over").text)
            .await?;
        Ok(full)
    }
}

/// Step, for messages.
const WHAT: &str = "passing a transaction";

async fn pass_in(
    session: &Session,
    passed: &SkippedTransaction,
) -> Result<BTreeSet<String>, SqlError> {
    session.begin().await?;
    let (sql, origin) = (sql!("applying_session"), i64::from(passed.origin));
    let row = session.row(&sql, &[&origin]).await?;
    let position: PgLsn = column(sql.name, &row, 0)?;
    if u64::from(position) > passed.commit.0 {
        return Err(SqlError::Unexpected {
            what: WHAT,
            found: "it was applied meanwhile: there is nothing to pass".to_owned(),
        });
    }
    // Before any code of users has run in this session.
    if !passed.changed.is_empty() {
        let changed = queue::as_json(&passed.changed)?;
        queue::name_json(session, &changed).await?;
        session
            .rows(&sql!("conflict_skipped"), &[&changed, &origin])
            .await?;
        session.rows(&sql!("skipped_message"), &[&changed]).await?;
    }
    if let Some((rows, version)) = &passed.stranded {
        keep_stranded(session, rows, version, passed.at_us).await?;
    }
    let mut inserts = BTreeMap::new();
    if let Some((rows, without)) = &passed.inserted {
        for table in rows.tables().difference(without) {
            inserts.insert(table.as_str(), insert(session, table).await?);
        }
    }
    if !passed.emptied.is_empty() {
        let written = sql!("emptying_ddl");
        if let Some(row) = session.maybe(&written, &[&passed.emptied]).await? {
            let statement: String = column(written.name, &row, 0)?;
            session.script("emptying tables", &statement).await?;
        }
    }
    if !passed.replayed.is_empty() {
        let rows = queue::as_json(&passed.replayed)?;
        session
            .rows(&sql!("replay_rows"), &[&rows, &passed.at_us])
            .await?;
    }
    session
        .rows(&sql!("applying_time"), &[&passed.at_us])
        .await?;
    let full = match &passed.inserted {
        Some((rows, _)) => insert_all(session, rows, &inserts).await?,
        None => BTreeSet::new(),
    };
    let (sql, end) = (sql!("applying_position"), PgLsn::from(passed.end.0));
    session
        .rows_by(WHAT, sql.text, &[&end, &passed.at_us])
        .await?;
    session.commit().await?;
    Ok(full)
}

fn unreadable(error: std::io::Error) -> SqlError {
    SqlError::Unexpected {
        what: WHAT,
        found: format!("rows that wait to be inserted can't be read: {error}"),
    }
}

async fn keep_stranded(
    session: &Session,
    rows: &Spool<ReplayedRow>,
    version: &str,
    at_us: i64,
) -> Result<(), SqlError> {
    let mut rows = rows.read().map_err(unreadable)?.peekable();
    let (mut batch, mut bytes, mut earlier) = (Vec::new(), 0, 0_i64);
    while let Some(row) = rows.next() {
        let row = queue::as_json(&row.map_err(unreadable)?.1)?;
        bytes += row.len();
        batch.push(row);
        if bytes >= BATCH_BYTES || rows.peek().is_none() {
            let changes = format!("[{}]", batch.join(","));
            let sql = sql!("keep_stranded_rows");
            session
                .rows(&sql, &[&changes, &earlier, &version, &at_us])
                .await?;
            (earlier, bytes) = (earlier + batch.drain(..).count() as i64, 0);
        }
    }
    Ok(())
}

/// `None` where there is no such table.
async fn insert(session: &Session, table: &str) -> Result<Option<Insert>, SqlError> {
    let sql = sql!("inserting_query" of columns);
    let Some(row) = session.maybe(&sql, &[&table]).await? else {
        return Ok(None);
    };
    Ok(Some(Insert {
        query: column(sql.name, &row, 0)?,
        columns: column(sql.name, &row, 1)?,
    }))
}

async fn insert_all(
    session: &Session,
    rows: &Spool,
    inserts: &BTreeMap<&str, Option<Insert>>,
) -> Result<BTreeSet<String>, SqlError> {
    let (mut batch, mut full) = (Batch::default(), BTreeSet::new());
    for row in rows.read().map_err(unreadable)? {
        let (table, values) = row.map_err(unreadable)?;
        let Some(Some(insert)) = inserts.get(table.as_str()) else {
            continue;
        };
        if batch.is_full() || batch.table != table {
            full.extend(batch.write(session, inserts).await?);
            batch.table = table;
        }
        batch.take(insert, values);
    }
    full.extend(batch.write(session, inserts).await?);
    Ok(full)
}

/// Rows of one table that are inserted together.
#[derive(Default)]
struct Batch {
    table: String,
    values: Vec<Option<String>>,
    rows: usize,
    bytes: usize,
}

impl Batch {
    fn is_full(&self) -> bool {
        self.rows >= BATCH_ROWS || self.bytes >= BATCH_BYTES
    }

    fn take(&mut self, insert: &Insert, mut row: RowValues) {
        self.rows += 1;
        for column in &insert.columns {
            let value = row.remove(column).flatten();
            self.bytes += value.as_ref().map_or(0, String::len);
            self.values.push(value);
        }
    }

    /// Returns the table if it didn't take all rows.
    async fn write(
        &mut self,
        session: &Session,
        inserts: &BTreeMap<&str, Option<Insert>>,
    ) -> Result<Option<String>, SqlError> {
        let batch = std::mem::take(self);
        let (Some(Some(insert)), true) = (inserts.get(batch.table.as_str()), batch.rows > 0) else {
            return Ok(None);
        };
        let values: [&(dyn ToSql + Sync); 1] = [&batch.values];
        let taken = session
            .rows_by("inserting rows", &insert.query, &values)
            .await?;
        Ok((taken.len() < batch.rows).then_some(batch.table))
    }
}
