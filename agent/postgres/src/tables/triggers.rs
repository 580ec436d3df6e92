//! Gives existing tables the module's trigger. New tables get it from `pgaa.replicate_tables()`.

use super::Tables;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};

impl Tables {
    /// Applies `cluster.notify`, and notes whether the server has the module. Returns whether the latter has changed.
    pub async fn update_send_modes(&self, notifies: Option<bool>) -> Result<bool, SqlError> {
        let session = self.pool.take(Purpose::Change).await?;
        session
            .rows(&sql!("notifications_set"), &[&notifies])
            .await?;
        let changed = session.optional_row(&sql!("module_note"), &[]).await?;
        if changed.is_some() {
            self.pool.note_change();
        }
        Ok(changed.is_some())
    }

    /// Reads the merge marks of copied tables. A joining node receives changes before it has filled its replication sets.
    pub async fn follow_merges(&self) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Long);
        session.rows(&sql!("merges_follow"), &[]).await.map(drop)
    }

    /// Restores the triggers and indexes of our own schema. Returns those that were missing or disabled.
    pub async fn restore_own_objects(&self) -> Result<Vec<String>, SqlError> {
        let session = self.pool.pooled(Purpose::Change);
        session
            .generate_statements(&sql!("objects_restore"), &[])
            .await
    }

    /// Creates or enables the trigger where that is needed, one transaction for each table. A table that stays locked
    /// is left for the next call. Returns whether all were right already.
    pub async fn protect_tables(&self) -> Result<bool, SqlError> {
        let sql = sql!("tables_unprotected");
        let rows = self.pool.pooled(Purpose::Observe).rows(&sql, &[]).await?;
        for row in &rows {
            let table: u32 = scalar(sql.name, row)?;
            self.pool
                .pooled(Purpose::Long)
                .rows(&sql!("table_protect"), &[&table])
                .await?;
        }
        if !rows.is_empty() {
            self.pool.note_change();
        }
        Ok(rows.is_empty())
    }
}
