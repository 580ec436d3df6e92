//! The server's part in a change of `[writes]`: see `docs/design/mode-change.md`.

use super::Home;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{APPLICATION_NAME, Sql, scalar, sql};
use crate::ddl::sequences::plain_key_sequences;
use std::time::SystemTime;

/// The entries of `pgaa.home_term` that end a term. `DIVIDING` is written before the sequences get their ranges, and `DIVIDED` afterwards.
const DIVIDING: i64 = -1;
const DIVIDED: i64 = -2;

/// How many sequences one transaction divides. The number is limited because a transaction locks each sequence that it changes.
const DIVIDED_AT_ONCE: usize = 100;

impl Home {
    async fn holds(&self, sql: Sql) -> Result<bool, SqlError> {
        let session = self.pool.pooled(Purpose::Lease);
        scalar(sql.name, &session.row(&sql, &[]).await?)
    }

    /// Has the server loaded a module that keeps the lease?
    pub async fn has_lease_functions(&self) -> Result<bool, SqlError> {
        self.holds(sql!("has_lease_functions")).await
    }

    /// Has this node applied the end of the last term, and with it its ranges?
    pub async fn has_divided_sequences(&self) -> Result<bool, SqlError> {
        self.holds(sql!("has_divided")).await
    }

    /// Ends the last term, and gives each node a range of every sequence. It can be repeated after a failure.
    pub async fn divide_sequences(&self) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        let (end, list, divide) = (sql!("end_term"), sql!("divisible"), sql!("divide"));
        session.row(&end, &[&DIVIDING]).await?;
        let keys = plain_key_sequences(&session, &self.pool.excluded_schemas).await?;
        let all: Vec<u32> = scalar(list.name, &session.row(&list, &[&keys]).await?)?;
        let mut rest = all.as_slice();
        loop {
            let batch;
            (batch, rest) = rest.split_at(rest.len().min(DIVIDED_AT_ONCE));
            // An explicit transaction, so that a statement that outlives this agent doesn't commit.
            session.begin().await?;
            session.row(&divide, &[&batch]).await?;
            if rest.is_empty() {
                session.row(&end, &[&DIVIDED]).await?;
            }
            session.commit().await?;
            if rest.is_empty() {
                self.pool.note_change();
                return Ok(());
            }
        }
    }

    /// Makes the stepped sequences give this node's values again.
    pub async fn align_stepped_sequences(&self) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Long);
        session.rows(&sql!("align_stepped"), &[]).await.map(drop)
    }

    /// Ends a term that was left open without a division of the sequences, if its home is this node or a former member.
    pub async fn end_forgotten_term(&self) -> Result<(), SqlError> {
        let (session, sql) = (
            self.pool.pooled(Purpose::Change),
            sql!("end_forgotten_term"),
        );
        session.rows(&sql, &[]).await.map(drop)
    }

    /// Returns a time by which all sessions were signalled to reload the settings. It opens a new session, because the postmaster starts
    /// none before it has sent those signals.
    pub async fn await_reload(&self) -> Result<SystemTime, SqlError> {
        let (session, sql) = (self.pool.open(Purpose::Observe).await?, sql!("clock"));
        scalar(sql.name, &session.row(&sql, &[]).await?)
    }

    /// May a session of `roles`, or of any role if that is `None`, still commit with the settings from before `fenced_at`? If `ends` is
    /// true, such sessions are terminated.
    pub async fn has_unfenced_sessions(
        &self,
        fenced_at: SystemTime,
        roles: Option<&[String]>,
        ends: bool,
    ) -> Result<bool, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Lease), sql!("unfenced_sessions"));
        let row = session
            .row(&sql, &[&fenced_at, &roles, &APPLICATION_NAME, &ends])
            .await?;
        scalar(sql.name, &row)
    }

    /// The name of a prepared transaction of these roles, or of any.
    pub async fn prepared_transaction(
        &self,
        roles: Option<&[String]>,
    ) -> Result<Option<String>, SqlError> {
        let (session, sql) = (self.pool.pooled(Purpose::Lease), sql!("prepared"));
        scalar(sql.name, &session.row(&sql, &[&roles]).await?)
    }
}
