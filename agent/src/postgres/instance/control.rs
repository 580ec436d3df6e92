//! What the running server is told to do as a whole.

use crate::postgres::client::pool::Pool;
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{self, SqlError, sql};
use std::sync::Arc;
use std::time::Duration;

/// The running server, and the sessions in it.
pub struct Instance {
    pub(in crate::postgres) pool: Arc<Pool>,
}

impl Instance {
    /// Lets the server read its configuration files again.
    pub async fn reload_conf(&self) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Change)
            .row(&sql!("reload"), &[])
            .await?;
        self.pool.note_change();
        Ok(())
    }

    /// Writes a checkpoint.
    pub async fn checkpoint(&self) -> Result<(), SqlError> {
        let sql = sql!("checkpoint");
        self.pool
            .pooled(Purpose::Long)
            .script(sql.name, sql.text)
            .await?;
        Ok(())
    }

    /// Ends the sessions of other members that are older than this. Returns how many were ended.
    pub async fn end_mesh_sessions(&self, older_than: Duration) -> Result<u64, SqlError> {
        let sql = sql!("mesh_sessions_end");
        let seconds = older_than.as_secs_f64();
        let role = &self.pool.mesh_role;
        let row = self
            .pool
            .pooled(Purpose::Change)
            .row(&sql, &[role, &seconds])
            .await?;
        let ended: i64 = session::column(sql.name, &row, 0)?;
        Ok(ended.unsigned_abs())
    }

    /// Ends the sessions that applications have in the mesh's database; superusers and the mesh
    /// itself stay. Returns how many were ended.
    pub async fn end_application_sessions(&self) -> Result<u64, SqlError> {
        self.end_sessions(false).await
    }

    /// The same, but for those in a transaction. Returns how many there were.
    pub async fn end_idle_sessions(&self) -> Result<u64, SqlError> {
        self.end_sessions(true).await
    }

    async fn end_sessions(&self, only_idle: bool) -> Result<u64, SqlError> {
        let sql = sql!("sessions_end");
        let row = self
            .pool
            .pooled(Purpose::Change)
            .row(&sql, &[&self.pool.mesh_role, &only_idle])
            .await?;
        let ended: i64 = session::column(sql.name, &row, 0)?;
        Ok(ended.unsigned_abs())
    }
}
