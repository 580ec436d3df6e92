//! The passwords and privileges that were revoked while this node was away: see `docs/design/roles.md`.

use super::Ddl;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};
use crate::source::{Source, SourceError};
use std::time::Duration;

impl Ddl {
    /// Reads all revocations that a member's server knows, as JSON.
    pub async fn revocations_on(&self, server: &Source) -> Result<String, SourceError> {
        let rows = server
            .connect(&[])
            .await?
            .query(sql!("revocations").text)
            .await?;
        Ok(rows.into_iter().flatten().next().unwrap_or_default())
    }

    /// Suspends for `length` the roles of those revocations that this node has not applied, and no others. Returns those revocations.
    pub async fn follow_revocations(
        &self,
        lists: &[String],
        length: Duration,
    ) -> Result<Option<String>, SqlError> {
        let (sql, session) = (
            sql!("revocations_follow"),
            self.pool.pooled(Purpose::Record),
        );
        let length_ms = i64::try_from(length.as_millis()).unwrap_or(i64::MAX);
        scalar(sql.name, &session.row(&sql, &[&lists, &length_ms]).await?)
    }
}
