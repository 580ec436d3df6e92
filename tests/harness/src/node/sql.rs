//! SQL on a node. Each call is a new session of psql, except in the condition of a wait.

use super::{APPLICATION, DATABASE, HARNESS, Node};
use crate::command::{as_server, as_server_in, run};
use crate::deadline::scaled_seconds;
use crate::poll;
use crate::server::SERVER_BIN;
use crate::session::Session;
use anyhow::{Context, Result, ensure};
use std::process::Command;

impl Node {
    /// Runs SQL as an administrator: the superuser on the server's Unix socket, which works across
    /// network namespaces and passes the gate. Columns are separated by `|`. What an application does
    /// belongs into [`Node::application_sql`].
    pub fn sql(&self, statements: &str) -> Result<String> {
        self.sql_in(DATABASE, statements)
    }

    /// Changes the schema on this node alone, as only a superuser can.
    pub fn sql_here(&self, statements: &str) -> Result<String> {
        self.sql(&format!("set pgaa.replicate_schema = off; {statements}"))
    }

    /// Creates another database on a member. `definition` has its name and options.
    pub fn create_database(&self, definition: &str) -> Result<()> {
        let session = Session::open_as_admin(self)?;
        session.query("set pgaa.replicate_schema = off")?;
        session
            .query(&format!("create database {definition}"))
            .map(drop)
    }

    /// Changes rows on this node alone: what carries an origin with the agent's prefix is not sent to others.
    pub fn sql_unsent(&self, statements: &str) -> Result<String> {
        self.sql_patiently(&with_unsent_origin(statements))
    }

    /// The same in a session like the agent's. It needs no lease, and a home doesn't log its commit for a later term to undo.
    pub fn sql_unsent_unfenced(&self, statements: &str) -> Result<String> {
        let connection = format!("dbname={DATABASE} options='-c pgaa.replicate_schema=off'");
        self.psql(&connection, &with_unsent_origin(statements), (0, HARNESS))
    }

    /// The same in another database.
    pub fn sql_in(&self, database: &str, statements: &str) -> Result<String> {
        let open = || Session::open_on_socket(&self.socket_directory(), database);
        match poll::query(&format!("{} {database}", self.namespace), open, statements) {
            Some(answer) => answer.with_context(|| format!("{}: SQL failed", self.name)),
            None => self.psql(database, statements, (60, HARNESS)),
        }
    }

    /// The same in the replicated database, for as long as it takes.
    pub fn sql_patiently(&self, statements: &str) -> Result<String> {
        self.psql(DATABASE, statements, (0, HARNESS))
    }

    /// The same in a session that has a name of its own in `pg_stat_activity`.
    pub fn sql_named(&self, program: &str, statements: &str) -> Result<String> {
        self.psql(DATABASE, statements, (60, program))
    }

    fn psql(
        &self,
        database: &str,
        statements: &str,
        (seconds, program): (u32, &str),
    ) -> Result<String> {
        let mut command = as_server(format!("{SERVER_BIN}/psql"));
        let timeout = scaled_seconds(seconds);
        // Whoever owns the database must not decide which functions this superuser runs.
        let options = format!("-c statement_timeout={timeout}s -c search_path=\"$user\",public");
        command
            .env("PGCONNECT_TIMEOUT", scaled_seconds(20))
            .env("PGAPPNAME", program)
            .env("PGOPTIONS", options);
        command.args([
            "-XqAt",
            "-v",
            "ON_ERROR_STOP=1",
            "-p",
            "5432",
            "-U",
            "postgres",
            "-h",
        ]);
        command
            .arg(self.socket_directory())
            .args(["-d", database, "-c", statements]);
        run(&mut command).with_context(|| format!("{}: SQL failed", self.name))
    }

    /// Runs SQL as an application on this node does: over TCP, as an ordinary role.
    pub fn application_sql(&self, statements: &str) -> Result<String> {
        if !poll::is_polling() {
            return self.remote_sql(self, statements);
        }
        // A new connection each time: the wait may be for the gate, or for a role's settings.
        let answer = Session::open(self).and_then(|session| session.text(statements));
        answer.with_context(|| format!("an application on {}", self.name))
    }

    /// An application runs statements that must fail, with these words.
    pub fn refuses(&self, statements: &str, words: &str) -> Result<()> {
        let error = self.application_sql(statements).err();
        let said = format!(
            "{:#}",
            error.with_context(|| format!("not refused: {statements}"))?
        );
        ensure!(said.contains(words), "{said}");
        Ok(())
    }

    /// Does an application on this node reach the server of another?
    pub fn reaches(&self, other: &Node) -> Result<()> {
        self.remote_sql(other, "select 1").map(drop)
    }

    /// A program of PostgreSQL's that works on the database of `server` as an application on this node.
    #[must_use]
    pub fn application(&self, server: &Node, program: &str) -> Command {
        let mut command = as_server_in(&self.namespace, format!("{SERVER_BIN}/{program}"));
        // Another node may be cut off, and libpq waits no less than two seconds. This one can only be busy.
        let timeout = if server.name == self.name { 20 } else { 2 };
        command
            .env("PGCONNECT_TIMEOUT", scaled_seconds(timeout))
            .env("PGHOST", server.address().to_string())
            .env("PGPORT", "5432")
            .env("PGUSER", APPLICATION)
            .env("PGDATABASE", DATABASE);
        command
    }

    fn remote_sql(&self, server: &Node, statements: &str) -> Result<String> {
        let mut command = self.application(server, "psql");
        command.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-c", statements]);
        run(&mut command)
            .with_context(|| format!("an application on {} at {}", self.name, server.name))
    }
}

fn with_unsent_origin(statements: &str) -> String {
    format!(
        "select case when pg_replication_origin_oid('pgaa_unsent') is null
                then pg_replication_origin_create('pgaa_unsent') end;
         select pg_replication_origin_session_setup('pgaa_unsent');
         begin;
         select pg_replication_origin_xact_setup('0/1', now());
         set local session_replication_role = replica;
         {statements};
         commit;
         select pg_replication_origin_session_reset()"
    )
}
