//! Indexes that another node has created with CONCURRENTLY: they are created here beside the streams.

use super::Ddl;
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{Session, SqlError, chain, column, sql};
use tokio_postgres::error::SqlState;
use uuid::Uuid;

/// An index that is to be created here.
struct AwaitedIndex {
    node: Uuid,
    number: i64,
    author: String,
    /// Those of its author, as `name=value`.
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
                node: column(sql.name, row, 0)?,
                number: column(sql.name, row, 1)?,
                author: column(sql.name, row, 2)?,
                settings: column(sql.name, row, 3)?,
                statement: column(sql.name, row, 4)?,
            })
        };
        let awaited: Vec<AwaitedIndex> = rows.iter().map(one).collect::<Result<_, SqlError>>()?;
        for index in awaited {
            clean_up(&session, &index).await?;
            let problem = match self.create_index(&index).await {
                Err(error) if !is_settled(&error) => Some(chain(&error)),
                Ok(()) | Err(_) => None,
            };
            if problem.is_some() {
                clean_up(&session, &index).await?;
            }
            let values: crate::postgres::client::session::Params<'_> =
                &[&index.node, &index.number, &problem];
            session.rows(&sql!("index_done"), values).await?;
        }
        let problems = sql!("index_problems");
        let rows = session.rows(&problems, &[]).await?;
        self.pool.give_back(session);
        rows.iter()
            .map(|row| column(problems.name, row, 0))
            .collect()
    }

    /// Drops what failed attempts at unique indexes have left, of the agent and of users: rows of other nodes can't
    /// be applied to their tables. Returns the statements.
    pub async fn drop_abandoned_indexes(&self) -> Result<Vec<String>, SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        let dropped = session
            .execute_generated(&sql!("index_abandoned"), &[])
            .await?;
        self.pool.give_back(session);
        Ok(dropped)
    }

    /// Is a unique index being created concurrently?
    pub async fn has_unfinished_index(&self) -> Result<bool, SqlError> {
        let sql = sql!("index_unfinished");
        let row = self.pool.pooled(Purpose::Look).row(&sql, &[]).await?;
        column(sql.name, &row, 0)
    }

    /// How far the one is that is being created.
    pub async fn index_progress(&self) -> Result<Vec<String>, SqlError> {
        let sql = sql!("index_progress");
        let rows = self.pool.pooled(Purpose::Look).rows(&sql, &[]).await?;
        rows.iter().map(|row| column(sql.name, row, 0)).collect()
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
            .rows_of("the statement", &index.statement)
            .await
            .map(drop)
    }
}

/// Drops what an attempt has left that was interrupted.
async fn clean_up(session: &Session, index: &AwaitedIndex) -> Result<(), SqlError> {
    let values: crate::postgres::client::session::Params<'_> = &[&index.node, &index.number];
    session.rows(&sql!("index_begun"), values).await?;
    session
        .execute_generated(&sql!("index_invalid"), values)
        .await?;
    Ok(())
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
