//! The local side of a join's copy: sessions that load tables, and the steps that are finished.

use super::Copier;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, scalar, sql};
use crate::replication::edges::hold_number;
use crate::source::{LOADER, SourceTable};
use bytes::Bytes;
use futures_util::SinkExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio_postgres::CopyInSink;

/// A session whose rows carry a copy origin and look old.
pub struct CopySession {
    pub(super) session: Session,
    /// The generated columns of the table that is being loaded.
    generated: Mutex<Vec<String>>,
}

/// A table that is being loaded.
pub struct CopyInto {
    sink: Pin<Box<CopyInSink<Bytes>>>,
}

impl CopySession {
    /// Opens a transaction, empties a table and starts to copy into it, by statements that a server has written.
    pub async fn begin(&self, table: &SourceTable) -> Result<CopyInto, SqlError> {
        self.session.begin().await?;
        self.session.row(&sql!(shared "copy_stamp"), &[]).await?;
        self.session
            .script("emptying a table", &table.empty)
            .await?;
        self.show_checks(table, false).await?;
        let generated = self
            .session
            .generate_statements(&sql!("generated_hide"), &[&table.name])
            .await?;
        *self.generated.lock() = generated;
        let sink = Box::pin(self.session.copy_in("copying in", &table.copy_in).await?);
        Ok(CopyInto { sink })
    }

    /// Commits the table, as a step of the copy under `snapshot`.
    pub async fn commit(&self, snapshot: &str, table: &SourceTable) -> Result<(), SqlError> {
        self.show_checks(table, true).await?;
        let generated = std::mem::take(&mut *self.generated.lock());
        if !generated.is_empty() {
            self.session
                .rows(&sql!("generated_show"), &[&table.name, &generated])
                .await?;
        }
        self.session
            .rows(&sql!("step_note"), &[&snapshot, &table.name])
            .await?;
        self.session.commit().await
    }

    async fn show_checks(&self, table: &SourceTable, shown: bool) -> Result<(), SqlError> {
        self.session
            .rows(&sql!("copy_checks"), &[&table.name, &shown])
            .await
            .map(drop)
    }
}

impl CopyInto {
    /// Sends a part of the rows.
    pub async fn send(&mut self, rows: Bytes) -> Result<(), SqlError> {
        let sent = self.sink.send(rows).await;
        sent.map_err(|error| SqlError::from_driver("copying in", Duration::ZERO, error))
    }

    /// Ends the copy. Without it nothing is kept.
    pub async fn finish(mut self) -> Result<u64, SqlError> {
        let rows = self.sink.as_mut().finish().await;
        rows.map_err(|error| SqlError::from_driver("copying in", Duration::ZERO, error))
    }
}

/// See [`Copier::suspend_schema_observation`].
pub struct SuspendedObservation<'a>(&'a AtomicBool);

impl Drop for SuspendedObservation<'_> {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

impl Copier {
    /// Until the result is dropped, changes of the catalog don't make the agent read the schema again. With thousands of tables
    /// that would take as long as a copy, or a division of their sequences.
    #[must_use]
    pub fn suspend_schema_observation(&self) -> SuspendedObservation<'_> {
        self.pool.is_copying.store(true, Relaxed);
        SuspendedObservation(&self.pool.is_copying)
    }

    /// A session that copies under `origin`, which no other session may use meanwhile.
    pub async fn copy_session(&self, origin: &str) -> Result<CopySession, SqlError> {
        let session = self.pool.open(Purpose::Copy).await?;
        session.row(&sql!("session_name"), &[&LOADER]).await?;
        session
            .row(&sql!(shared "copy_session"), &[&origin])
            .await?;
        session.row(&sql!(shared "copy_origin"), &[&origin]).await?;
        Ok(CopySession {
            session,
            generated: Mutex::default(),
        })
    }

    /// Ends all such sessions, and those of `pg_restore`.
    pub async fn end_copy_sessions(&self) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Long)
            .rows(&sql!("leftovers_end"), &[&LOADER])
            .await
            .map(drop)
    }

    /// Frees the place that an origin takes of `max_replication_slots`. Nobody gets its number.
    pub async fn retire_origin(&self, origin: &str) -> Result<(), SqlError> {
        let (session, free) = (self.pool.take(Purpose::Long).await?, sql!("origin_free"));
        session.begin().await?;
        if let Some(row) = session.optional_row(&free, &[&origin]).await? {
            hold_number(&session, column(free.name, &row, "roident")?).await?;
        }
        session.commit().await?;
        Ok(())
    }

    /// The steps that the copy under a snapshot has finished. A table's step has its name.
    pub async fn copy_steps(&self, snapshot: &str) -> Result<BTreeSet<String>, SqlError> {
        let sql = sql!("steps_done");
        let rows = self
            .pool
            .pooled(Purpose::Change)
            .rows(&sql, &[&snapshot])
            .await?;
        rows.iter().map(|row| scalar(sql.name, row)).collect()
    }

    /// Runs statements that the source has written, and notes the step in their transaction.
    pub async fn finish_copy_step(
        &self,
        snapshot: &str,
        step: &str,
        statements: &[String],
    ) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Copy).await?;
        session.begin().await?;
        session
            .script("restoring the source's objects", &statements.join(" "))
            .await?;
        session
            .rows(&sql!("step_note"), &[&snapshot, &step])
            .await?;
        session.commit().await?;
        Ok(())
    }

    /// Hides the `CHECK` constraints of domains, or shows them again.
    pub async fn show_domain_checks(&self, shown: bool) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Long)
            .rows(&sql!("domain_checks"), &[&shown])
            .await
            .map(drop)
    }
}
