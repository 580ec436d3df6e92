//! Loads a materialized view with the rows that it has on the source.

use super::target::CopySession;
use crate::client::error::SqlError;
use crate::client::session::sql;
use crate::source::SourceTable;

impl CopySession {
    /// Commits a view that [`CopySession::begin`] has begun, as a step of the copy under `snapshot`.
    pub async fn commit_view(
        &self,
        snapshot: &str,
        step: &str,
        view: &SourceTable,
    ) -> Result<(), SqlError> {
        self.session.rows(&sql!("view_show"), &[&view.name]).await?;
        self.session
            .rows(&sql!("step_note"), &[&snapshot, &step])
            .await?;
        self.session.commit().await
    }
}
