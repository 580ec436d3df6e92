//! Brings the schema `pgaa` to this agent's version: migrations for tables, files for functions.
//!
//! Must not touch anything of the user's.

mod functions;
mod migrations;

use super::client::error::SqlError;
use super::client::pool::supported_format;
use super::client::session::{Params, Session, Sql, sql};
use migrations::MIGRATIONS;

/// The files that the queries for rows need, each by the name of its newest function. A restored copy of an old backup lacks them.
pub(super) const ROW_FUNCTIONS: [Sql; 2] = [
    Sql {
        name: "run_as",
        text: include_str!("functions/security/run_as.sql"),
    },
    Sql {
        name: "equality",
        text: include_str!("functions/keys/key_index.sql"),
    },
];

/// The newest migration that this agent knows.
#[must_use]
pub fn newest_migration() -> u32 {
    u32::try_from(MIGRATIONS.len()).unwrap_or(u32::MAX)
}

/// Runs the missing migrations and installs the functions. Must run in a transaction: applications fire the event
/// triggers at any time, and an interruption has to leave the previous version whole.
pub(super) async fn upgrade_schema(session: &Session) -> Result<(), SqlError> {
    let found = supported_format(session, newest_migration()).await?;
    let runs_previous = crate::module::runs_previous(session).await?;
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
    pgaa_base::failpoint::reached("migrated").await;
    functions::install(session, found > 0 && runs_previous).await
}
