//! Brings the schema `pgaa` to this agent's version: migrations for tables, files for functions.
//!
//! Must not touch anything of the user's.

mod functions;
mod migrations;

use super::client::purpose::Purpose;
use super::client::session::{Params, Session, Sql, SqlError, column, sql};
use super::{OWN_SET, Postgres};
use migrations::MIGRATIONS;

/// The files that the queries for rows need, each by the name of a function. A restored copy of an old backup lacks them.
pub(super) const ROW_FUNCTIONS: [Sql; 2] = [
    Sql {
        name: "run_as",
        text: include_str!("functions/security/run_as.sql"),
    },
    Sql {
        name: "key_index",
        text: include_str!("functions/keys/key_index.sql"),
    },
];

/// The newest migration that this agent knows.
#[must_use]
pub fn newest_migration() -> u32 {
    u32::try_from(MIGRATIONS.len()).unwrap_or(u32::MAX)
}

/// The newest migration of a database; 0 if it has none. Fails if this agent doesn't know it.
pub(super) async fn supported_format(session: &Session) -> Result<u32, SqlError> {
    let exists = sql!("migration_exists");
    if !column::<bool>(exists.name, &session.row(&exists, &[]).await?, 0)? {
        return Ok(0);
    }
    let made = sql!("migrations_made");
    let found = column::<i32>(made.name, &session.row(&made, &[]).await?, 0)?.unsigned_abs();
    let known = newest_migration();
    match found > known {
        true => Err(SqlError::AgentTooOld { found, known }),
        false => Ok(found),
    }
}

/// Runs the missing migrations and installs the functions. Must run in a transaction: applications fire the event
/// triggers at any time, and an interruption has to leave the previous version whole.
pub(super) async fn upgrade(session: &Session) -> Result<(), SqlError> {
    let found = supported_format(session).await?;
    let (table, unfired) = (sql!("migration_table"), sql!(shared "event_triggers_off"));
    session.script(unfired.name, unfired.text).await?;
    if found == 0 {
        session.script(table.name, table.text).await?;
    }
    for (migration, number) in MIGRATIONS.iter().zip(1_i32..).skip(found as usize) {
        // A check that calls pgaa.run_as() resets all settings.
        for script in [migration.script, migration.check, unfired] {
            session.script(script.name, script.text).await?;
        }
        let values: Params<'_> = &[&number, &migration.script.name];
        session.rows(&sql!("migration_record"), values).await?;
    }
    crate::failpoint::reached("migrated").await;
    functions::install(session).await
}

/// Does this node wait until all members are upgraded?
pub(super) async fn awaits_upgrade(session: &Session) -> Result<bool, SqlError> {
    let sql = sql!("upgrade_awaited");
    column(sql.name, &session.row(&sql, &[]).await?, 0)
}

impl Postgres {
    /// Fails if the server answers, and a newer agent has migrated the database.
    pub async fn refuse_newer_format(&self) -> Result<(), SqlError> {
        match self.open(Purpose::Look).await {
            Err(error @ SqlError::AgentTooOld { .. }) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Begins to replicate our own tables, which all members have now. Returns the tables without a primary key
    /// whose earlier rows are on this node alone.
    pub async fn finish_upgrade(&self) -> Result<Vec<String>, SqlError> {
        let session = self.take(Purpose::Change).await?;
        session.begin().await?;
        let sql = sql!("upgrade_finish");
        let row = session.row(&sql, &[&self.inner.excluded_schemas]).await?;
        session
            .rows(&sql!(shared "own_tables_into_set"), &[&OWN_SET])
            .await?;
        session.commit().await?;
        self.give_back(session);
        self.inner.watch.lock().await.forget();
        column(sql.name, &row, 0)
    }
}
