//! One connection to the local server.
//!
//! A session that met an error is thrown away, never repaired: a half-done transaction ends with
//! its connection. Must not know what the statements mean.

use super::error::{SqlError, rejection_message};
use super::purpose::Purpose;
use bytes::Bytes;
use parking_lot::Mutex;
use pgaa_base::deadlines::TimedAttempt;
use pgaa_core::deadline::Patience;
use pgaa_core::ids::Lsn;
use std::any::Any;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio_postgres::row::RowIndex;
use tokio_postgres::types::{FromSql, PgLsn, ToSql};
use tokio_postgres::{Client, Config, CopyInSink, NoTls, Row, Statement};

/// The name every connection of ours shows in `pg_stat_activity`.
pub const APPLICATION_NAME: &str = "pgaa-agent";

/// The client waits this much longer than the server, and so only ends the wait for a server that hangs.
const SERVER_SLACK: Duration = Duration::from_millis(1_500);

/// Building an index over a large table is one statement.
const UNLIMITED: Duration = Duration::from_hours(7 * 24);

/// One statement from `sql/`, with the file's name for messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sql {
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
}

/// Loads `sql/<name>.sql` of the caller's folder, or with `shared` that of `postgres`. With `of columns` a statement
/// that writes queries follows the shared `columns.sql`.
macro_rules! sql {
    (@shared $name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/sql/", $name, ".sql"))
    };
    (@own $name:literal) => {
        include_str!(concat!("sql/", $name, ".sql"))
    };
    (@named $name:literal, $text:expr) => {
        $crate::client::session::Sql {
            name: $name,
            text: $text,
        }
    };
    (shared $name:literal) => {
        sql!(@named $name, sql!(@shared $name))
    };
    ($name:literal of columns) => {
        sql!(@named $name, concat!(sql!(@shared "columns"), sql!(@own $name)))
    };
    ($name:literal) => {
        sql!(@named $name, sql!(@own $name))
    };
}
pub(crate) use sql;

/// The values of one statement.
pub(crate) type Params<'a> = &'a [&'a (dyn ToSql + Sync)];

/// Where the local server is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAddress {
    /// Directory of its Unix socket.
    pub socket_dir: PathBuf,
    /// The port, which is part of the socket's name.
    pub port: u16,
    /// The role.
    pub role: String,
}

/// One connection.
pub(crate) struct Session {
    client: Client,
    purpose: Purpose,
    /// Within [`Session::with_long_timeout`].
    is_patient: AtomicBool,
    /// The number of statements that are running, have failed or were cancelled, plus the calls of [`Session::mark_dirty`].
    unfinished: AtomicUsize,
    is_in_transaction: AtomicBool,
    statements: Mutex<HashMap<&'static str, Statement>>,
    /// A cache for the session's next user.
    pub(crate) cache: tokio::sync::Mutex<Option<Box<dyn Any + Send>>>,
    _in_use: oneshot::Sender<()>,
    /// Ends with the connection.
    alive: watch::Receiver<()>,
}

/// Runs a connection until it ends. After its session is dropped, it gets a moment to terminate in order, so that the server
/// logs nothing. A server that hangs would keep it waiting for ever.
async fn drive_connection(
    connection: impl Future<Output = Result<(), tokio_postgres::Error>>,
    dropped: oneshot::Receiver<()>,
) {
    const TERMINATE_MAX: Duration = Duration::from_millis(250);
    let overdue = async {
        let _ = dropped.await;
        tokio::time::sleep(TERMINATE_MAX).await;
    };
    tokio::select! {
        biased;
        ended = connection => if let Err(error) = ended {
            log::debug!("a connection to PostgreSQL ended: {error}");
        },
        () = overdue => {}
    }
}

/// The deadline of a first attempt to connect.
const CONNECT_MAX: Duration = Duration::from_secs(5);

impl Session {
    /// Connects.
    pub(crate) async fn open(
        address: &ServerAddress,
        database: &str,
        purpose: Purpose,
    ) -> Result<Session, SqlError> {
        Session::open_with(address, database, purpose, purpose.options()).await
    }

    /// Opens a session with other [`super::pinned::connection_options`] than those of its purpose.
    pub(crate) async fn open_with(
        address: &ServerAddress,
        database: &str,
        purpose: Purpose,
        options: String,
    ) -> Result<Session, SqlError> {
        let mut config = Config::new();
        config
            .host_path(&address.socket_dir)
            .port(address.port)
            .user(&address.role)
            .dbname(database)
            .application_name(purpose.application_name())
            .options(options);
        let socket = address
            .socket_dir
            .join(format!(".s.PGSQL.{}", address.port));
        let place = || format!("{}, database {database}", socket.display());
        // Retries get longer timeouts: the server finishes an abandoned login anyway, so on an overloaded machine quick retries would only
        // add to the load. Observations and leases keep the fixed timeout, because they must notice a hung server in time.
        let is_patient = !matches!(purpose, Purpose::Observe | Purpose::Lease);
        let attempt = is_patient.then(|| TimedAttempt::start("connecting", CONNECT_MAX));
        let time_limit = attempt.as_ref().map_or(CONNECT_MAX, TimedAttempt::limit);
        let opened = tokio::time::timeout(time_limit, config.connect(NoTls)).await;
        let Ok(opened) = opened else {
            attempt.inspect(TimedAttempt::note_expiry);
            return Err(SqlError::TimedOut {
                what: "connecting",
                after: time_limit,
            });
        };
        let (client, connection) = opened.map_err(|source| match source.as_db_error() {
            Some(error) => SqlError::Rejected {
                address: place(),
                sqlstate: error.code().code().to_owned(),
                message: rejection_message(error),
            },
            None => SqlError::Unreachable {
                address: place(),
                source,
            },
        })?;
        attempt.inspect(TimedAttempt::note_success);
        // The task ends with the connection; its error reaches whoever waits on a statement.
        let (living, alive) = watch::channel(());
        let (in_use, dropped) = oneshot::channel();
        tokio::spawn(async move {
            drive_connection(connection, dropped).await;
            drop(living);
        });
        let statements = Mutex::default();
        Ok(Session {
            client,
            purpose,
            is_patient: AtomicBool::new(false),
            unfinished: AtomicUsize::new(0),
            is_in_transaction: AtomicBool::new(false),
            statements,
            cache: tokio::sync::Mutex::default(),
            _in_use: in_use,
            alive,
        })
    }

    /// The session's purpose.
    pub(crate) fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Has the connection ended?
    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Have all its statements succeeded, and left neither a transaction nor changed settings?
    pub(crate) fn is_reusable(&self) -> bool {
        self.unfinished.load(Ordering::Relaxed) == 0
            && !self.is_in_transaction.load(Ordering::Relaxed)
            && !self.is_patient.load(Ordering::Relaxed)
    }

    /// Keeps the session out of the pool until [`Session::mark_clean`].
    pub(crate) fn mark_dirty(&self) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
    }

    /// Declares that the caller has handled all errors, and has reset what it changed. No statement may be running.
    pub(crate) fn mark_clean(&self) {
        self.unfinished.store(0, Ordering::Relaxed);
    }

    /// Returns when the connection has ended.
    pub(crate) async fn ended(&self) {
        let mut alive = self.alive.clone();
        while alive.changed().await.is_ok() {}
    }

    /// Gives the statements of `work` as much time as those of [`Purpose::Change`]. After an error the session must be dropped.
    pub(crate) async fn with_long_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        let set = sql!("statement_timeout");
        self.rows(&set, &[&Purpose::Change.statement_timeout()])
            .await?;
        self.is_patient.store(true, Ordering::Relaxed);
        let result = work.await?;
        self.is_patient.store(false, Ordering::Relaxed);
        self.rows(&set, &[&self.purpose.statement_timeout()])
            .await?;
        Ok(result)
    }

    async fn with_timeout<T>(
        &self,
        what: &'static str,
        work: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, SqlError> {
        let purpose = if self.is_patient.load(Ordering::Relaxed) {
            Purpose::Change
        } else {
            self.purpose
        };
        let attempt = TimedAttempt::start(what, purpose.first_limit().unwrap_or(UNLIMITED));
        // A repair has its own expiry, which must hold.
        let is_extended = attempt.patience > Patience::default()
            && purpose.first_limit().is_some()
            && purpose != Purpose::Repair;
        let limit = if is_extended {
            attempt.limit()
        } else {
            purpose.first_limit().unwrap_or(UNLIMITED)
        };
        let extend = async {
            if is_extended {
                // It is pipelined ahead of the statement, which then fails for the same reason.
                let _ = self
                    .client
                    .batch_execute(&format!("SET statement_timeout = {}", limit.as_millis()))
                    .await;
            }
        };
        self.mark_dirty();
        let outcome = tokio::time::timeout(
            limit + SERVER_SLACK,
            futures_util::future::join(extend, work),
        )
        .await;
        let after = attempt.elapsed();
        let outcome = outcome
            .map_err(|_| SqlError::TimedOut { what, after })
            .and_then(|((), it)| it.map_err(|source| SqlError::from_driver(what, after, source)));
        match &outcome {
            // A lock's timeout is shorter, and more time would only block others for longer.
            Err(SqlError::TimedOut { .. }) if after >= limit => attempt.note_expiry(),
            Err(_) => {}
            Ok(_) => attempt.note_success(),
        }
        let result = outcome?;
        self.unfinished.fetch_sub(1, Ordering::Relaxed);
        Ok(result)
    }

    async fn prepared(&self, sql: &Sql) -> Result<Statement, tokio_postgres::Error> {
        let known = {
            let statements = self.statements.lock();
            statements.get(sql.name).cloned()
        };
        if let Some(statement) = known {
            return Ok(statement);
        }
        let statement = self.client.prepare(sql.text).await?;
        let mut statements = self.statements.lock();
        statements.insert(sql.name, statement.clone());
        Ok(statement)
    }

    /// Runs a statement and returns its rows. Several may be awaited at once: they are pipelined.
    pub(crate) async fn rows(&self, sql: &Sql, params: Params<'_>) -> Result<Vec<Row>, SqlError> {
        let work = async {
            let statement = self.prepared(sql).await?;
            self.client.query(&statement, params).await
        };
        self.with_timeout(sql.name, work).await
    }

    /// Runs a statement that returns exactly one row.
    pub(crate) async fn row(&self, sql: &Sql, params: Params<'_>) -> Result<Row, SqlError> {
        let found = self.optional_row(sql, params).await?;
        found.ok_or_else(|| SqlError::Unexpected {
            what: sql.name,
            found: "no row came back where one was expected".to_owned(),
        })
    }

    /// Runs a statement that returns a row or none.
    pub(crate) async fn optional_row(
        &self,
        sql: &Sql,
        params: Params<'_>,
    ) -> Result<Option<Row>, SqlError> {
        Ok(self.rows(sql, params).await?.into_iter().next())
    }

    /// Runs a script without values.
    pub(crate) async fn script(&self, what: &'static str, text: &str) -> Result<(), SqlError> {
        self.with_timeout(what, self.client.batch_execute(text))
            .await
    }

    /// Runs a query that the server itself has written (see [`Session::generate_statements`]). Several may be awaited at once: they are pipelined.
    pub(crate) async fn query_generated(
        &self,
        what: &'static str,
        text: &str,
    ) -> Result<Vec<Row>, SqlError> {
        self.with_timeout(what, self.client.query_typed(text, &[]))
            .await
    }

    /// Runs a query that the server itself has written, with values.
    pub(crate) async fn query_with(
        &self,
        what: &'static str,
        text: &str,
        params: Params<'_>,
    ) -> Result<Vec<Row>, SqlError> {
        self.with_timeout(what, self.client.query(text, params))
            .await
    }

    /// Prepares a query that the server itself has written.
    pub(crate) async fn prepare(
        &self,
        what: &'static str,
        text: &str,
    ) -> Result<Statement, SqlError> {
        self.with_timeout(what, self.client.prepare(text)).await
    }

    /// Runs what was prepared. Several may be awaited at once: they are pipelined.
    pub(crate) async fn rows_prepared(
        &self,
        what: &'static str,
        statement: &Statement,
        params: Params<'_>,
    ) -> Result<Vec<Row>, SqlError> {
        self.with_timeout(what, self.client.query(statement, params))
            .await
    }

    /// Asks the server to write statements, quoting names with its own `format('%I')`: where SQL
    /// can't bind a name. One text column; no row or NULL means that nothing is to be done.
    pub(crate) async fn generate_statements(
        &self,
        sql: &Sql,
        params: Params<'_>,
    ) -> Result<Vec<String>, SqlError> {
        let rows = self.rows(sql, params).await?;
        let texts = rows
            .iter()
            .map(|row| scalar::<Option<String>>(sql.name, row));
        Ok(texts
            .collect::<Result<Vec<_>, _>>()?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Has the server write statements and runs them.
    pub(crate) async fn execute_generated(
        &self,
        sql: &Sql,
        params: Params<'_>,
    ) -> Result<Vec<String>, SqlError> {
        let texts = self.generate_statements(sql, params).await?;
        for text in &texts {
            self.script(sql.name, text).await?;
        }
        Ok(texts)
    }

    /// Starts to copy rows in, by a statement that a server has written.
    pub(crate) async fn copy_in(
        &self,
        what: &'static str,
        text: &str,
    ) -> Result<CopyInSink<Bytes>, SqlError> {
        self.with_timeout(what, self.client.copy_in(text)).await
    }

    /// Opens a transaction. It ends by [`Session::commit`], or with the session.
    pub(crate) async fn begin(&self) -> Result<(), SqlError> {
        self.is_in_transaction.store(true, Ordering::Relaxed);
        self.script("begin", "BEGIN ISOLATION LEVEL READ COMMITTED")
            .await
    }

    /// Opens a transaction whose statements share one snapshot.
    pub(crate) async fn begin_repeatable_read(&self) -> Result<(), SqlError> {
        self.is_in_transaction.store(true, Ordering::Relaxed);
        self.script("begin", "BEGIN ISOLATION LEVEL REPEATABLE READ")
            .await
    }

    pub(crate) async fn commit(&self) -> Result<(), SqlError> {
        self.is_in_transaction.store(false, Ordering::Relaxed);
        self.script("commit", "COMMIT").await
    }

    pub(crate) async fn rollback(&self) -> Result<(), SqlError> {
        self.is_in_transaction.store(false, Ordering::Relaxed);
        self.script("rollback", "ROLLBACK").await
    }
}

/// Reads the value of a row that has one column.
pub(crate) fn scalar<'r, T: FromSql<'r>>(what: &'static str, row: &'r Row) -> Result<T, SqlError> {
    column(what, row, 0)
}

/// Reads a column by its name. Only queries that are generated for users' tables are read by position, because an alias
/// there could capture a reference to a user's column.
pub(crate) fn column<'r, T: FromSql<'r>>(
    what: &'static str,
    row: &'r Row,
    index: impl RowIndex + std::fmt::Display + Copy,
) -> Result<T, SqlError> {
    row.try_get(index).map_err(|error| SqlError::Unexpected {
        what,
        found: format!("column {index} can't be read: {error}"),
    })
}

pub(crate) fn to_lsn(position: PgLsn) -> Lsn {
    Lsn(position.into())
}
