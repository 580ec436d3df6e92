//! The agent's side of the server module (`agent/module`): see `docs/design/server-module.md`.

use crate::client::error::SqlError;
use crate::client::session::{Session, scalar, sql};

/// The version of the module that this agent needs.
pub const VERSION: &str = include_str!("../../module/VERSION").trim_ascii();

/// The module of the previous release. This agent works with it until the server restarts.
pub(crate) const PREVIOUS_VERSION: i32 = 8;

/// The version that the server has loaded; `None` if it runs without the module.
async fn loaded_version(session: &Session) -> Result<Option<i32>, SqlError> {
    let sql = sql!(shared "module_version");
    let row = session.optional_row(&sql, &[]).await?;
    row.map(|row| scalar(sql.name, &row)).transpose()
}

/// Has the server loaded any version of the module?
pub(crate) async fn is_loaded(session: &Session) -> Result<bool, SqlError> {
    Ok(loaded_version(session).await?.is_some())
}

/// Does the server still run the previous release's module? Fails if it runs an older one.
pub(crate) async fn runs_previous(session: &Session) -> Result<bool, SqlError> {
    match loaded_version(session).await? {
        Some(found) if found < PREVIOUS_VERSION => Err(SqlError::ModuleTooOld { found }),
        found => Ok(found == Some(PREVIOUS_VERSION)),
    }
}
