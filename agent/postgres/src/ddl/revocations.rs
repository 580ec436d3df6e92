//! The passwords and privileges that were revoked while this node was away: see `docs/design/roles.md`.

use super::Ddl;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};
use crate::source::{Source, SourceError};
use std::time::Duration;

impl Source {
    /// Reads all revocations that this member's server knows, as JSON.
    pub async fn revocations(&self) -> Result<String, SourceError> {
        self.query_text(sql!("revocations").text).await
    }
}

impl Ddl {
    /// Finds the revocations in `lists` that this node has not applied, and returns them. Suspends exactly their roles, for `length`.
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
