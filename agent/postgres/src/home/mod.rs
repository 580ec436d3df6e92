//! The lease of the home and the sequences that follow it, on the local server and on the home's.

mod change;
mod hand_over;
mod late_commits;
mod lease;
mod probe;
mod roles;

use super::client::error::SqlError;
use super::client::purpose::Purpose;
use super::client::session::{APPLICATION_NAME, column, scalar, sql, to_lsn};
use super::client::wire::Wire;
use super::source::{Source, SourceError};
use crate::client::pool::Pool;
use pgaa_core::failover::admission::ConnectionRefusal;
use pgaa_core::failover::home_lease::Succession;
use pgaa_core::ids::Lsn;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::types::PgLsn;

fn to_millis(length: Duration) -> i64 {
    i64::try_from(length.as_millis()).unwrap_or(i64::MAX)
}

/// The lease of the home.
pub struct Home {
    pub(crate) pool: Arc<Pool>,
}

impl Home {
    /// Opens a new connection, and returns why an application couldn't.
    pub async fn probe_admission(&self) -> Option<ConnectionRefusal> {
        let refusal = |sqlstate: &str| match sqlstate {
            "53300" => Some(ConnectionRefusal::Full),
            "55000" | "57P03" => Some(ConnectionRefusal::Closed),
            // Each new session opens the catalog's files for writing. This session is a superuser's, so a permission error can only come
            // from those files.
            "42501" | "58030" => Some(ConnectionRefusal::Unwritable),
            // Such as a rule in pg_hba.conf, which says nothing about other roles.
            _ => None,
        };
        let row = match self.pool.open(Purpose::Observe).await {
            Ok(session) => session.row(&sql!("admission"), &[]).await,
            Err(error @ SqlError::Rejected { .. }) => Err(error),
            Err(_) => return Some(ConnectionRefusal::Silent),
        };
        let row = match row {
            Err(SqlError::Rejected { sqlstate, .. }) => return refusal(&sqlstate),
            row => row.ok()?,
        };
        match (row.try_get("is_closed").ok()?, row.try_get("is_full").ok()?) {
            (true, _) => Some(ConnectionRefusal::Closed),
            (false, is_full) => bool::then_some(is_full, ConnectionRefusal::Full),
        }
    }

    /// Lets the schedulers of extensions work for a time if this node is the home; `is_home` is `None` outside of a mesh. Returns the
    /// next call's `known`, or `None` if the server has no scheduler.
    pub async fn direct_jobs(
        &self,
        is_home: Option<bool>,
        length: Duration,
        known: Option<&str>,
    ) -> Result<Option<String>, SqlError> {
        let (sql, session) = (sql!("direct_jobs"), self.pool.pooled(Purpose::Lease));
        let row = session
            .row(
                &sql,
                &[
                    &is_home.is_some(),
                    &(is_home == Some(true)),
                    &to_millis(length),
                    &known,
                ],
            )
            .await?;
        scalar(sql.name, &row)
    }

    /// How far the changes of each provider are applied here, by its name in pglogical.
    pub async fn applied_positions(&self) -> Result<BTreeMap<String, Lsn>, SqlError> {
        let sql = sql!("positions");
        let rows = self.pool.pooled(Purpose::Lease).rows(&sql, &[]).await?;
        let entries = rows.iter().map(|row| {
            let position: PgLsn = column(sql.name, row, "remote_lsn")?;
            Ok((column(sql.name, row, "node_name")?, Lsn(position.into())))
        });
        entries.collect()
    }

    /// The last values of the sequences, for [`Home::follow_sequences`] on another node.
    pub async fn sequence_values(&self) -> Result<String, SqlError> {
        let sql = sql!("sequence_values");
        scalar(
            sql.name,
            &self.pool.pooled(Purpose::Record).row(&sql, &[]).await?,
        )
    }

    /// Advances the sequences to the values of other nodes, and beyond the values of nodes that can't report theirs.
    ///
    /// It acts only during a term of the one writer: this node must have applied the term's beginning, and not its end. Otherwise it does
    /// nothing, and returns false.
    pub async fn follow_sequences(
        &self,
        others: &[String],
        succession: Succession,
    ) -> Result<bool, SqlError> {
        // One transaction for all would fill the lock table, take quadratic time, and lose its work at a timeout.
        const LIFTED_AT_ONCE: i32 = 100;
        let (gap, is_unplanned) = (
            succession == Succession::Incomplete,
            succession != Succession::Planned,
        );
        // If a member lacks the module, leaving a gap reads the highest value of each column, which takes long without an index.
        let purpose = if is_unplanned {
            Purpose::Copy
        } else {
            Purpose::Record
        };
        let (session, lift) = (self.pool.take(purpose).await?, sql!("lift_ranges"));
        loop {
            match scalar(lift.name, &session.row(&lift, &[&LIFTED_AT_ONCE]).await?)? {
                None => return Ok(false),
                Some(false) => break,
                Some(true) => {}
            }
        }
        session
            .row(&sql!("follow_sequences"), &[&others, &gap, &is_unplanned])
            .await?;
        Ok(true)
    }

    /// The applications' open transactions that have written. `roles` limits them to those roles, and `earlier` to the transactions of an
    /// earlier result.
    pub async fn open_writers(
        &self,
        roles: Option<&[String]>,
        earlier: Option<&[String]>,
    ) -> Result<Vec<String>, SqlError> {
        let sql = sql!("writers");
        let row = self
            .pool
            .pooled(Purpose::Lease)
            .row(&sql, &[&earlier, &APPLICATION_NAME, &roles])
            .await?;
        scalar(sql.name, &row)
    }

    /// Ends the sessions with advisory locks or `LISTEN`, of these roles or of all.
    pub async fn end_stateful_sessions(&self, roles: Option<&[String]>) -> Result<(), SqlError> {
        let session = self.pool.pooled(Purpose::Change);
        session
            .row(&sql!("end_stateful_sessions"), &[&roles, &APPLICATION_NAME])
            .await?;
        Ok(())
    }
}

/// A connection to the server of the home, or of another member. Drop it after an error or a timeout.
pub struct HomeConnection(Wire);

impl HomeConnection {
    /// Connects as the mesh's role.
    pub async fn open(server: &Source) -> Result<HomeConnection, SourceError> {
        Ok(HomeConnection(server.connect(&[]).await?))
    }

    async fn value(&mut self, query: &str) -> Result<String, SourceError> {
        let rows = self.0.query(query).await?;
        Ok(rows.into_iter().flatten().next().unwrap_or_default())
    }

    /// How far that server has applied the changes of a provider, by its name in pglogical.
    pub async fn applied_position(&mut self, provider: &str) -> Result<Option<Lsn>, SourceError> {
        let rows = self.0.query(sql!("positions").text).await?;
        Ok(rows.iter().find_map(|row| match row.as_slice() {
            [name, position] if name == provider => position.parse().ok().map(to_lsn),
            _ => None,
        }))
    }

    /// The sequences that could have a range on that server, but have none.
    pub async fn undivided_sequences(&mut self) -> Result<Vec<String>, SourceError> {
        let rows = self.0.query(sql!("undivided").text).await?;
        Ok(rows.into_iter().flatten().collect())
    }

    /// See [`Home::sequence_values`].
    pub async fn sequence_values(&mut self) -> Result<String, SourceError> {
        self.value(sql!("sequence_values").text).await
    }
}
