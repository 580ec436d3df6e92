//! Indexes that another node has created with CONCURRENTLY: they are created here beside the streams.

use super::Ddl;
use crate::postgres::client::error::{SqlError, error_chain};
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{Params, Session, Sql, column, scalar, sql};
use std::sync::atomic::Ordering;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

/// An index that is to be created here.
struct AwaitedIndex {
    node: Uuid,
    number: i64,
    author: String,
    /// The author's settings, as `name=value`.
    settings: Vec<String>,
    statement: String,
}

impl Ddl {
    /// Creates the indexes that wait, as the roles that created them elsewhere, and with `again` those that have
    /// failed before. Returns what can't be created now, for people.
    pub async fn create_awaited_indexes(&self, again: bool) -> Result<Vec<String>, SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        let sql = sql!("index_awaited");
        let rows = session.rows(&sql, &[&again]).await?;
        let one = |row| {
            Ok(AwaitedIndex {
                node: column(sql.name, row, "node")?,
                number: column(sql.name, row, "number")?,
                author: column(sql.name, row, "author")?,
                settings: column(sql.name, row, "settings")?,
                statement: column(sql.name, row, "statement")?,
            })
        };
        let awaited: Vec<AwaitedIndex> = rows.iter().map(one).collect::<Result<_, SqlError>>()?;
        for index in awaited {
            if !clean_up(&session, &index).await? {
                continue;
            }
            let problem = match self.create_index(&index).await {
                Err(error) if is_interrupted(&error) => return Err(error),
                Err(error) if !is_settled(&error) => Some(error_chain(&error)),
                Ok(()) | Err(_) => None,
            };
            if problem.is_some() {
                clean_up(&session, &index).await?;
            }
            let values: Params<'_> = &[&index.node, &index.number, &problem];
            session.rows(&sql!("index_done"), values).await?;
        }
        let problems = sql!("index_problems");
        let rows = session.rows(&problems, &[]).await?;
        rows.iter().map(|row| scalar(problems.name, row)).collect()
    }

    /// Drops what failed attempts at unique indexes have left, of the agent and of users. Returns the statements.
    pub async fn drop_abandoned_indexes(&self) -> Result<Vec<String>, SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        let dropped = drop_invalid(&session, &sql!("index_abandoned"), &[]).await?;
        Ok(dropped.into_iter().flatten().collect())
    }

    /// How many are still to be built.
    pub(in crate::postgres) async fn queued_indexes(
        &self,
        session: &Session,
    ) -> Result<u32, SqlError> {
        if !self.pool.migrated.load(Ordering::Relaxed) {
            return Ok(0);
        }
        let sql = sql!("index_count");
        scalar(sql.name, &session.row(&sql, &[]).await?).map(i32::unsigned_abs)
    }

    /// How far the one is that is being created.
    pub async fn index_progress(&self) -> Result<Vec<String>, SqlError> {
        let sql = sql!("index_progress");
        let rows = self.pool.pooled(Purpose::Observe).rows(&sql, &[]).await?;
        rows.iter().map(|row| scalar(sql.name, row)).collect()
    }

    /// The session is not used again: it is somebody else's. PostgreSQL runs code that an index needs as the
    /// table's owner, who can't become another role in it.
    async fn create_index(&self, index: &AwaitedIndex) -> Result<(), SqlError> {
        let session = self.pool.open(Purpose::Copy).await?;
        session.rows(&sql!("index_role"), &[&index.author]).await?;
        for (name, value) in index.settings.iter().filter_map(|one| one.split_once('=')) {
            match session.rows(&sql!("index_setting"), &[&name, &value]).await {
                // Such as a locale that this server lacks: few statements depend on it.
                Ok(_) | Err(SqlError::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        session
            .query_generated("the statement", &index.statement)
            .await
            .map(drop)
    }
}

/// Drops what an interrupted attempt has left. Returns whether all of it is gone.
async fn clean_up(session: &Session, index: &AwaitedIndex) -> Result<bool, SqlError> {
    let values: Params<'_> = &[&index.node, &index.number];
    session.rows(&sql!("index_begun"), values).await?;
    let dropped = drop_invalid(session, &sql!("index_invalid"), values).await?;
    Ok(dropped.iter().all(Option::is_some))
}

/// Returns the statement for each candidate, or `None` if it stays.
async fn drop_invalid(
    session: &Session,
    candidates: &Sql,
    values: Params<'_>,
) -> Result<Vec<Option<String>>, SqlError> {
    let (sql, mut statements) = (sql!("index_drop"), Vec::new());
    for row in session.rows(candidates, values).await? {
        let index: u32 = scalar(candidates.name, &row)?;
        statements.push(scalar(sql.name, &session.row(&sql, &[&index]).await?)?);
    }
    Ok(statements)
}

/// Was the session terminated or cancelled, or has it lost a deadlock? Then the index stays queued.
fn is_interrupted(error: &SqlError) -> bool {
    if let SqlError::Refused { sqlstate, .. } = error {
        return sqlstate.starts_with("57") || sqlstate.starts_with("40");
    }
    error.is_transient()
}

/// It is there already, or its table isn't any more.
fn is_settled(error: &SqlError) -> bool {
    let settled = [
        SqlState::DUPLICATE_TABLE,
        SqlState::UNDEFINED_TABLE,
        SqlState::UNDEFINED_COLUMN,
    ];
    matches!(error, SqlError::Refused { sqlstate, .. }
        if settled.iter().any(|state| sqlstate == state.code()))
}
