//! The server that a joiner copies from. Rows come by PostgreSQL's own protocol, through the agent;
//! structure through PostgreSQL's client programs: pg_dump knows every kind of object. Both are
//! reached by the same connection string, with the files that the server itself uses for TLS.
//!
//! Must not know the join protocol: `daemon::join` does.

mod plan;
mod reader;
mod restore;
mod standalone;

pub use plan::CopyPlan;
pub use reader::{SnapshotReader, SourceTable, TableSinceSnapshot};
pub use restore::copy_jobs;

use crate::client::session::APPLICATION_NAME;
use crate::client::wire::{Wire, WireError};
use crate::client::{conninfo, pinned};
use pgaa_base::config::Settings;
use pgaa_core::conflicts::Commit;
use pgaa_core::ids::Lsn;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

/// The application name of the sessions that load rows and build indexes.
pub(super) const LOADER: &str = "pgaa-agent: loads a copy";

/// How much of a program's complaints is kept, bytes.
const COMPLAINT_MAX: u64 = 8 * 1024;

/// A copy takes as long as it takes.
const LOCK_TIMEOUT: (&str, &str) = ("lock_timeout", "30s");

/// The server did not do what it was asked, or a client program failed.
#[derive(Debug, Error)]
pub enum SourceError {
    /// The server.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// It could not be run.
    #[error("{} can't be run; is the PostgreSQL client installed there?", program.display())]
    Run {
        /// The program's name.
        program: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// It ended with an error.
    #[error("{program} failed: {complaint}")]
    Failed {
        /// The program's name.
        program: &'static str,
        /// The program's output.
        complaint: String,
    },
    /// One of them answered something that doesn't fit.
    #[error("{who} answered {found:?}, which is unexpected")]
    Unexpected {
        /// The party that has answered.
        who: &'static str,
        /// The unexpected answer.
        found: String,
    },
}

/// How PostgreSQL's programs report a server that has crashed or stops. They print no SQLSTATE.
const LOST_CONNECTION: [&str; 4] = [
    "server closed the connection",
    "terminating connection",
    "connection to server",
    "no connection to the server",
];

impl SourceError {
    /// The table that `pg_dump` could not read. It quotes its statement, which no locale translates.
    #[must_use]
    pub fn unreadable_table(&self) -> Option<&str> {
        let SourceError::Failed { complaint, .. } = self else {
            return None;
        };
        Some(complaint.rsplit_once(" COPY ")?.1.split_once(" (")?.0)
    }

    /// May the same work succeed in a moment? The link was broken, or a schema change came between.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            SourceError::Wire(WireError::Refused { refusal, .. }) => {
                ["57", "55P03", "53300", "42P01", "3F000", "P0004"]
                    .iter()
                    .any(|code| refusal.sqlstate.starts_with(code))
            }
            SourceError::Wire(
                WireError::Unreachable { .. } | WireError::TimedOut { .. } | WireError::Lost { .. },
            ) => true,
            SourceError::Failed { complaint, .. } => {
                LOST_CONNECTION.iter().any(|it| complaint.contains(it))
            }
            SourceError::Wire(_) | SourceError::Run { .. } | SourceError::Unexpected { .. } => {
                false
            }
        }
    }
}

/// A server to copy from.
#[derive(Debug, Clone)]
pub struct Source {
    bin_dir: PathBuf,
    database: String,
    conninfo: String,
    local: String,
}

/// A snapshot of the source that lasts as long as this value.
pub struct Snapshot {
    /// The name.
    pub name: String,
    /// The position of the slot that was made with it.
    pub position: Lsn,
    _session: Wire,
}

impl Source {
    /// The server at `conninfo`, and the local one at `local`.
    #[must_use]
    pub fn new(settings: &Settings, conninfo: String, local: String) -> Source {
        let bin_dir = settings.postgres.bin_dir.clone();
        let database = settings.policy.database.clone();
        Source {
            bin_dir,
            database,
            conninfo,
            local,
        }
    }

    /// Lets a login take this long. The server finishes an abandoned login anyway, so quick retries would only add to its load.
    #[must_use]
    pub fn with_login_timeout(mut self, limit: Duration) -> Source {
        self.conninfo += &format!(" connect_timeout='{}'", limit.as_secs());
        self
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.bin_dir.join(program));
        command
            .kill_on_drop(true)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        pinned::set_environment(command.as_std_mut(), &[LOCK_TIMEOUT]);
        command
    }

    /// The connection string for a program that reads the source.
    fn remote(&self) -> String {
        conninfo::with_settings(&self.conninfo, &[LOCK_TIMEOUT])
    }

    fn psql(&self, conninfo: &str) -> Command {
        let mut command = self.command("psql");
        command.args([
            "-X",
            "-q",
            "-A",
            "-t",
            "-v",
            "ON_ERROR_STOP=1",
            "-d",
            conninfo,
        ]);
        command
    }

    /// Makes the logical slot `slot` on the source, with a snapshot of exactly its position.
    /// `slot` is a name that pglogical made: letters, digits and underscores.
    pub async fn export(&self, slot: &str) -> Result<Snapshot, SourceError> {
        self.exported(&format!("\"{slot}\""), ("lock_timeout", "0"))
            .await
    }

    /// Exports a snapshot with a temporary slot.
    pub async fn export_temporary(&self, slot: &str) -> Result<Snapshot, SourceError> {
        self.exported(&format!("\"{slot}\" TEMPORARY"), LOCK_TIMEOUT)
            .await
    }

    async fn exported(
        &self,
        slot: &str,
        lock_timeout: (&str, &str),
    ) -> Result<Snapshot, SourceError> {
        let mut session = self
            .connect(&[("replication", "database"), lock_timeout])
            .await?;
        let statement =
            format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pglogical_output EXPORT_SNAPSHOT");
        let rows = session.query(&statement).await?;
        let fields: Vec<&str> = rows.iter().flatten().map(String::as_str).collect();
        let made = match fields.as_slice() {
            [_, position, name, _] => position.parse().ok().map(|position| (position, *name)),
            _ => None,
        };
        let (position, name) = made.ok_or_else(|| unexpected_answer(&fields))?;
        Ok(Snapshot {
            name: name.to_owned(),
            position,
            _session: session,
        })
    }

    pub(crate) async fn connect(&self, more: &[(&str, &str)]) -> Result<Wire, SourceError> {
        let options = pinned::connection_options(&[LOCK_TIMEOUT]);
        let who = [
            ("options", options.as_str()),
            ("application_name", APPLICATION_NAME),
            ("client_encoding", "UTF8"),
        ];
        let words = conninfo::parse_keywords(&self.conninfo);
        Ok(Wire::connect(&words, &[&who, more].concat()).await?)
    }

    /// Dumps the structure of the user's schemas as an archive: under a snapshot, or as it is now.
    pub async fn dump_structure(&self, snapshot: Option<&str>) -> Result<Vec<u8>, SourceError> {
        let mut command = self.command("pg_dump");
        command
            .args(["--format=custom", "--schema-only", "--no-subscriptions"])
            .args(["--exclude-schema=pgaa", "--exclude-schema=pglogical"])
            .args(snapshot.map(|name| format!("--snapshot={name}")))
            .arg(format!("--dbname={}", self.remote()))
            .stdout(Stdio::piped());
        let mut dump = self.finish("pg_dump", command).await?;
        crate::instance::archive::strip_column_versions(&mut dump);
        Ok(dump)
    }

    /// Dumps structure and rows of the user's schemas, as they are now, without the rows of damaged pages and of the `omitted` tables.
    pub async fn dump_everything(&self, to: &Path, omitted: &[String]) -> Result<(), SourceError> {
        let server = conninfo::with_settings(
            &self.conninfo,
            &[LOCK_TIMEOUT, ("zero_damaged_pages", "on")],
        );
        let mut command = self.command("pg_dump");
        command
            .args(["--format=custom", "--compress=1"])
            .args(["--exclude-schema=pgaa", "--exclude-schema=pglogical"])
            .arg("--file")
            .arg(to)
            .args(
                omitted
                    .iter()
                    .map(|table| format!("--exclude-table-data={table}")),
            )
            .arg(format!("--dbname={server}"));
        self.finish("pg_dump", command).await.map(|_| ())
    }

    /// Passes on each line that `test_decoding` prints of a transaction, with its end in the WAL.
    pub async fn read_transaction(
        &self,
        slot: &str,
        commit: Commit,
        mut take: impl FnMut(Lsn, &str) + Send,
    ) -> Result<(), SourceError> {
        let values = [
            ("slot", slot.to_owned()),
            ("commit", commit.lsn.to_string()),
            ("xid", commit.xid.to_string()),
            ("local", commit.relayed_end.is_none().to_string()),
        ];
        let script = include_str!("sql/export_transaction.sql");
        let mut child = self.start_script(script, &values, Stdio::piped()).await?;
        if let Some(output) = child.stdout.take() {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let (at, text) = exported_line(&line).ok_or_else(|| unexpected_answer(&[&line]))?;
                take(at, &text);
            }
        }
        end_of_script(child).await
    }

    /// Writes what applications have changed on this server, and the reader of `slot` has not `applied`.
    pub async fn dump_unsent(&self, slot: &str, applied: Lsn, to: File) -> Result<(), SourceError> {
        let values = [("slot", slot.to_owned()), ("applied", applied.to_string())];
        let script = include_str!("sql/export_unsent.sql");
        end_of_script(self.start_script(script, &values, to.into()).await?).await
    }

    /// Starts `psql` with a script and the values of its variables.
    pub(crate) async fn start_script(
        &self,
        script: &str,
        values: &[(&str, String)],
        output: Stdio,
    ) -> Result<Child, SourceError> {
        let mut command = self.psql(&self.remote());
        for (name, value) in values {
            command.arg("-v").arg(format!("{name}={value}"));
        }
        command
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stdout(output);
        let mut child = spawn_program(&mut command, &self.bin_dir.join("psql"))?;
        if let Some(mut input) = child.stdin.take() {
            // A program that has ended complains at the end.
            let _ = input.write_all(script.as_bytes()).await;
        }
        Ok(child)
    }

    /// Makes the source's roles here, with their passwords. Roles that exist stay as they are
    /// but for what the source says of them.
    pub async fn copy_roles(&self) -> Result<(), SourceError> {
        let mut dump = self.command("pg_dumpall");
        // The mesh's role is let into the mesh's database alone.
        dump.arg("--roles-only")
            .arg(format!("--database={}", self.database));
        dump.arg(format!("--dbname={}", self.remote()));
        dump.stdout(Stdio::piped());
        let text = self.finish("pg_dumpall", dump).await?;
        let mut load = self.command("psql");
        load.args(["-X", "-q", "-d", &self.local])
            .stdin(Stdio::piped());
        let mut child = spawn_program(&mut load, &self.bin_dir.join("psql"))?;
        if let Some(mut input) = child.stdin.take() {
            // Roles that exist make CREATE ROLE fail; the ALTER ROLE that follows counts.
            let _ = input.write_all(&text).await;
        }
        let _ = read_stderr(&mut child).await;
        Ok(())
    }

    /// Asks a query that this node's own server has written, and returns the one text that it gives.
    pub async fn query_text(&self, query: &str) -> Result<String, SourceError> {
        let rows = self.connect(&[]).await?.query(query).await?;
        Ok(rows.into_iter().flatten().next().unwrap_or_default())
    }

    /// The tables in which this server has asked other nodes for locks, as JSON.
    pub async fn tables_with_lock_requests(&self) -> Result<String, SourceError> {
        self.query_text(include_str!("sql/source_lock_tables.sql"))
            .await
    }

    /// One definition that a server without the module must not copy; empty if there is none.
    pub async fn code_needing_module(&self) -> Result<String, SourceError> {
        self.query_text(include_str!("sql/source_code.sql")).await
    }

    async fn finish(
        &self,
        program: &'static str,
        mut command: Command,
    ) -> Result<Vec<u8>, SourceError> {
        let mut child = spawn_program(&mut command, &self.bin_dir.join(program))?;
        let mut output = Vec::new();
        let stdout = child.stdout.take();
        let read = async {
            if let Some(mut stdout) = stdout {
                let _ = stdout.read_to_end(&mut output).await;
            }
        };
        let stderr = child.stderr.take();
        let complain = async {
            let mut text = Vec::new();
            if let Some(mut stderr) = stderr {
                let _ = stderr.read_to_end(&mut text).await;
            }
            String::from_utf8_lossy(&text).trim().to_owned()
        };
        let ((), complaint) = tokio::join!(read, complain);
        let ended = child.wait().await.map_err(|source| SourceError::Run {
            program: self.bin_dir.join(program),
            source,
        })?;
        if ended.success() {
            Ok(output)
        } else {
            Err(SourceError::Failed { program, complaint })
        }
    }
}

fn unexpected_answer<T: AsRef<str>>(found: &[T]) -> SourceError {
    let found: Vec<&str> = found.iter().map(AsRef::as_ref).collect();
    SourceError::Unexpected {
        who: "the source",
        found: found.join(" | "),
    }
}

/// Parses a line like `0/1A2B3C8|"COMMIT 744"`.
fn exported_line(line: &str) -> Option<(Lsn, String)> {
    let (at, json) = line.split_once('|')?;
    Some((at.parse().ok()?, serde_json::from_str(json).ok()?))
}

/// The name of a snapshot comes from the source; nothing but its own alphabet is let through.
pub(crate) fn begin_in_snapshot(snapshot: &str) -> String {
    let name: String = snapshot
        .chars()
        .filter(|c| c.is_ascii_hexdigit() || *c == '-')
        .collect();
    format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT '{name}'")
}

fn spawn_program(command: &mut Command, program: &Path) -> Result<Child, SourceError> {
    command.spawn().map_err(|source| SourceError::Run {
        program: program.to_owned(),
        source,
    })
}

pub(crate) async fn end_of_script(mut child: Child) -> Result<(), SourceError> {
    let complaint = read_stderr(&mut child).await;
    if child.wait().await.is_ok_and(|status| status.success()) {
        Ok(())
    } else {
        Err(SourceError::Failed {
            program: "psql",
            complaint,
        })
    }
}

/// Reads a child's standard error to its end.
async fn read_stderr(child: &mut Child) -> String {
    let mut text = Vec::new();
    if let Some(stderr) = child.stderr.take() {
        let _ = stderr.take(COMPLAINT_MAX).read_to_end(&mut text).await;
    }
    let _ = child.wait().await;
    String::from_utf8_lossy(&text).trim().to_owned()
}
