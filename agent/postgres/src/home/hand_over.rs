//! The fence of a home that no lease enforces: its applications' sessions, and the position that its successor needs.

use super::{Home, HomeConnection, to_millis};
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{column, scalar, sql};
use crate::source::SourceError;
use pgaa_core::ids::Lsn;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio_postgres::types::PgLsn;

/// The sessions that were found, whether or not they are being terminated.
#[derive(Debug, Clone, Copy)]
pub struct SessionsLeft {
    /// All of them.
    pub sessions: u64,
    /// Those in a transaction.
    pub busy: u64,
    /// The connections that have no session yet, because the client is still authenticating.
    pub starting: u64,
}

impl Home {
    /// Ends the applications' sessions from `addresses` that use one of `connections`, or are older than `age`.
    ///
    /// If `young_age` is given, sessions in a transaction are spared. All sessions are then spared while any of them is younger than
    /// `young_age`.
    pub async fn end_sessions_of(
        &self,
        addresses: &BTreeSet<IpAddr>,
        (connections, age): (&BTreeSet<SocketAddr>, Duration),
        young_age: Option<Duration>,
    ) -> Result<SessionsLeft, SqlError> {
        let (sql, session) = (sql!("end_sessions_of"), self.pool.pooled(Purpose::Lease));
        let client = |it: &SocketAddr| format!("{} {}", it.ip(), it.port());
        let clients: Vec<String> = connections.iter().map(client).collect();
        let (age, young_age) = (age.as_secs_f64(), young_age.map(|it| it.as_secs_f64()));
        let row = session
            .row(
                &sql,
                &[
                    &Vec::from_iter(addresses.iter().map(IpAddr::to_string)),
                    &clients,
                    &age,
                    &young_age,
                    &self.pool.mesh_role,
                ],
            )
            .await?;
        let count = |name| column(sql.name, &row, name).map(i64::unsigned_abs);
        Ok(SessionsLeft {
            sessions: count("sessions")?,
            busy: count("busy")?,
            starting: count("starting")?,
        })
    }

    /// Waits for at most `time` until the provider's changes up to `position` are visible, and returns whether they are. `None` if this
    /// node has no subscription to the provider.
    pub async fn await_applied(
        &self,
        provider: &str,
        position: Lsn,
        time: Duration,
    ) -> Result<Option<bool>, SqlError> {
        let (sql, session) = (sql!("await_applied"), self.pool.take(Purpose::Lease).await?);
        match session
            .row(
                &sql,
                &[&provider, &PgLsn::from(position.0), &to_millis(time)],
            )
            .await
        {
            // The server still has the module of an early release. The provider's next heartbeat advances its origin.
            Err(SqlError::Rejected { sqlstate, .. }) if sqlstate == "55000" => Ok(self
                .applied_positions()
                .await?
                .get(provider)
                .map(|it| *it >= position)),
            row => scalar(sql.name, &row?),
        }
    }
}

impl HomeConnection {
    /// The WAL position that covers every commit on that server. The server flushes its WAL, so that its senders send it at once.
    pub async fn flush_position(&mut self) -> Result<Lsn, SourceError> {
        let found = self.value("SELECT pgaa.flush_wal()").await?;
        found.parse().map_err(|_| SourceError::Unexpected {
            who: "a home's server",
            found,
        })
    }
}
