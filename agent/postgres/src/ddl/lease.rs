//! Tells transactions whether this node has the schema lease, and learns who needs it.
//!
//! Must not know how the lease is got: `daemon::schema` does.

use super::Ddl;
use crate::OWN_SET;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, sql};
use pgaa_core::ids::{NodeId, Ordinal};
use pgaa_core::schema::lease::{Announcement, Term};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_postgres::types::Json;

/// The lease's state in the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseObservation {
    /// Does a transaction wait for it?
    pub waiting: bool,
    /// Does a transaction use it?
    pub used: bool,
    /// How often it was used since the server started.
    pub uses: i64,
    /// The newest end mark of each node that was asked for.
    pub marks: BTreeMap<Ordinal, Term>,
    /// The number of each node's newest change. Empty unless a transaction waits.
    pub changes: BTreeMap<NodeId, u64>,
    /// The last lease of this node.
    pub last: Term,
    /// Where that one has no end mark: for how many microseconds it can still be used.
    pub open_us: Option<i64>,
}

/// An idle session that ends when a transaction needs the lease.
pub struct LeaseListener(Session);

impl LeaseListener {
    /// Returns when a transaction needs the lease, or the server has stopped.
    pub async fn await_demand(&self) {
        self.0.ended().await;
    }
}

fn term_to_sql(term: Term) -> i64 {
    i64::try_from(term.0).unwrap_or(i64::MAX)
}

fn term_from_sql(number: i64) -> Term {
    Term(u64::try_from(number).unwrap_or(0))
}

impl Ddl {
    /// Opens the session that [`LeaseListener::await_demand`] waits for. Transactions that needed the lease before are
    /// seen by [`Ddl::observe_schema_lease`] after this.
    pub async fn listen_for_lease_demand(&self) -> Result<LeaseListener, SqlError> {
        Ok(LeaseListener(self.pool.open(Purpose::Bell).await?))
    }

    /// Reads which sessions use or need the lease, and which end marks of `holders` are here.
    pub async fn observe_schema_lease(
        &self,
        holders: &[Ordinal],
    ) -> Result<LeaseObservation, SqlError> {
        let session = self.pool.take(Purpose::Lease).await?;
        let sql = sql!("schema_lease_look");
        let holders: Vec<i32> = holders.iter().map(|ordinal| i32::from(ordinal.0)).collect();
        let row = session.row(&sql, &[&holders]).await?;
        let marks: Vec<i64> = column(sql.name, &row, "marks")?;
        let marks = marks.into_iter().map(term_from_sql);
        let Json(changes) = column(sql.name, &row, "changes")?;
        let observation = LeaseObservation {
            changes,
            waiting: column(sql.name, &row, "waiting")?,
            used: column(sql.name, &row, "used")?,
            uses: column(sql.name, &row, "uses")?,
            marks: marks.map(|mark| (mark.holder(), mark)).collect(),
            last: term_from_sql(column(sql.name, &row, "last_value")?),
            open_us: column(sql.name, &row, "open_us")?,
        };
        Ok(observation)
    }

    /// Notes which changes of other nodes are here, before a new lease is opened.
    pub async fn begin_schema_lease(&self) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Lease)
            .rows(&sql!("schema_lease_begin"), &[])
            .await?;
        Ok(())
    }

    /// Lets transactions use a lease until a time, microseconds since 1970.
    pub async fn open_schema_lease(&self, lease: Term, until_us: i64) -> Result<(), SqlError> {
        let sql = sql!("schema_lease_open");
        let values: crate::client::session::Params<'_> = &[&term_to_sql(lease), &until_us];
        self.pool.pooled(Purpose::Lease).rows(&sql, values).await?;
        Ok(())
    }

    /// The ticket of a transaction that waits to commit under the lease `term`, and what a majority must store for it. Waits up to
    /// `patience` for such a transaction.
    pub async fn unannounced_commit(
        &self,
        term: Term,
        patience: Duration,
    ) -> Result<Option<(i64, Announcement)>, SqlError> {
        let (session, sql) = (
            self.pool.pooled(Purpose::Lease),
            sql!("schema_commit_await"),
        );
        let Some(row) = session
            .optional_row(&sql, &[&patience.as_secs_f64()])
            .await?
        else {
            return Ok(None);
        };
        let ticket = column(sql.name, &row, "ticket")?;
        let announcement = Announcement {
            term,
            change: column::<i64>(sql.name, &row, "change")?.unsigned_abs(),
            is_concurrent: column(sql.name, &row, "is_concurrent")?,
        };
        Ok(Some((ticket, announcement)))
    }

    /// Lets the transactions with tickets up to this one commit.
    pub async fn note_announced(&self, ticket: i64) -> Result<(), SqlError> {
        let sql = sql!("schema_commit_announced");
        self.pool
            .pooled(Purpose::Lease)
            .rows(&sql, &[&ticket])
            .await?;
        Ok(())
    }

    /// Ends a lease when no transaction uses it. Returns `false` where one still does after two
    /// seconds.
    pub async fn end_schema_lease(&self, node: NodeId, lease: Term) -> Result<bool, SqlError> {
        let session = self.pool.take(Purpose::Lease).await?;
        session.begin().await?;
        let fence = sql!("schema_lease_fence");
        match session.script(fence.name, fence.text).await {
            Ok(()) => {}
            Err(SqlError::TimedOut { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        let values: crate::client::session::Params<'_> = &[&term_to_sql(lease), &node.0];
        session.rows(&sql!("schema_lease_end"), values).await?;
        session.commit().await?;
        Ok(true)
    }

    /// Ends the sessions that use the lease, because another node may get it.
    pub async fn end_schema_lease_sessions(&self) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Lease)
            .rows(&sql!("schema_lease_cut"), &[])
            .await?;
        Ok(())
    }

    /// Says whether schema changes of this node are replicated, so that they need the lease.
    pub async fn replicate_schema(
        &self,
        replicated: bool,
        ordinal: Option<Ordinal>,
    ) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Change).await?;
        let ordinal = ordinal.map(|ordinal| i32::from(ordinal.0));
        let values: crate::client::session::Params<'_> = &[
            &ordinal,
            &self.pool.excluded_schemas,
            &self.pool.stops_at_collision,
        ];
        session.rows(&sql!("local_set"), values).await?;
        session
            .rows(&sql!("schema_lease_replicated"), &[&replicated])
            .await?;
        if replicated {
            session
                .rows(&sql!(shared "own_tables_into_set"), &[&OWN_SET])
                .await?;
        }
        Ok(())
    }

    /// A description of the local sessions that use the lease.
    pub async fn schema_lease_users(&self) -> Result<Vec<String>, SqlError> {
        let users = self
            .pool
            .pooled(Purpose::Lease)
            .generate_statements(&sql!("schema_lease_users"), &[])
            .await?;
        Ok(users)
    }

    /// Tells those who wait for the lease why it does not come.
    pub async fn note_schema_obstacle(&self, text: &str) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Lease)
            .rows(&sql!("schema_lease_obstacle"), &[&text])
            .await?;
        Ok(())
    }
}
