//! An administrator who does routine maintenance, always on the whole database.
//!
//! Must not know the workload or the faults.

use crate::command::{as_server, run};
use crate::node::{APPLICATION, DATABASE, Node};
use crate::server::SERVER_BIN;
use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// Between two tasks in the background.
const PAUSE: Duration = Duration::from_millis(1500);

/// One piece of maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Task {
    /// A statement of the database's owner.
    Owner(&'static str),
    /// Statements of a superuser, each in a transaction of its own.
    Superuser(&'static [&'static str]),
    /// One of PostgreSQL's programs, with its arguments.
    Program(&'static [&'static str]),
}

/// What any node allows at any time.
pub const LOCAL: [Task; 15] = [
    Task::Owner("reindex database shop"),
    Task::Owner("vacuum full"),
    Task::Superuser(&["select pg_terminate_backend(pid) from pg_stat_activity
        where pid <> pg_backend_pid() and usename is distinct from 'app' and application_name <> 'harness'
          and backend_type ~ '^(client|walsender|pglogical)'"]),
    Task::Program(&["pg_dump", "--file=/dev/null", "--no-sync"]),
    Task::Program(&["reindexdb", "--concurrently"]),
    Task::Owner("vacuum (freeze, analyze)"),
    Task::Superuser(&["cluster pgaa.schema_change using schema_change_pkey", "cluster pglogical.replication_set_table using replication_set_table_pkey", "cluster"]),
    Task::Program(&["pg_basebackup", "--target=blackhole", "--wal-method=none", "--checkpoint=fast"]),
    Task::Superuser(&["select pg_stat_reset(), pg_stat_reset_shared('archiver'), pg_stat_reset_shared('wal'), pg_stat_reset_replication_slot(null)"]),
    Task::Program(&["pg_amcheck", "--heapallindexed"]),
    Task::Owner("vacuum (disable_page_skipping, index_cleanup on)"),
    Task::Superuser(&["select pg_create_logical_replication_slot('capture', 'test_decoding', true), pg_create_physical_replication_slot('replica', true, true)",
        "select pg_sleep(1.2)", "select data from pg_logical_slot_get_changes('capture', null, null)"]),
    Task::Program(&["vacuumdb", "--full", "--analyze"]),
    Task::Superuser(&["reindex (tablespace spare) schema pgaa", "reindex (tablespace pg_default) schema pgaa"]),
    Task::Owner("analyze"),
];

/// These change the schema, so they need a majority, and the home if there is one.
pub const REPLICATED: [Task; 4] = [
    Task::Owner("alter table all in tablespace pg_default set tablespace spare"),
    Task::Superuser(&["alter table pgaa.heartbeat set tablespace spare", "alter table pgaa.schema_change set tablespace spare",
        "alter table pglogical.replication_set_table set tablespace spare", "alter index all in tablespace pg_default set tablespace spare"]),
    // PostgreSQL would refuse updates of tables without a key if they were published.
    Task::Superuser(&["drop publication if exists everything", "create publication everything for all tables with (publish = 'insert, truncate')",
        "select pg_create_logical_replication_slot('capture', 'pgoutput', true)", "select pg_sleep(1.2)",
        "select encode(data, 'escape') from pg_logical_slot_get_binary_changes('capture', null, null,
            'proto_version', '1', 'publication_names', 'everything', 'messages', 'on')
          where get_byte(data, 0) <> ascii('O') -- A transaction's origin has a name of ours."]),
    Task::Superuser(&["alter table all in tablespace spare set tablespace pg_default", "alter index all in tablespace spare set tablespace pg_default"]),
];

/// One of PostgreSQL's programs, as the superuser on the node's socket.
#[must_use]
pub fn tool(node: &Node, program: &str) -> Command {
    let mut command = as_server(format!("{SERVER_BIN}/{program}"));
    command.env("PGHOST", node.socket_directory());
    command.envs([
        ("PGPORT", "5432"),
        ("PGUSER", "postgres"),
        ("PGDATABASE", DATABASE),
    ]);
    command
}

/// Creates the tablespace and the extension that the tasks use. The node must take writes.
pub fn prepare(node: &Node) -> Result<()> {
    if node
        .sql("select spcname from pg_tablespace where spcname = 'spare'")?
        .is_empty()
    {
        let grant = format!("grant create on tablespace spare to {APPLICATION}");
        let statements = [
            "set allow_in_place_tablespaces = on",
            "create tablespace spare location ''",
            &grant,
            "create extension if not exists amcheck",
        ];
        run(&mut script(tool(node, "psql"), &statements))?;
    }
    Ok(())
}

/// Makes a new server count its transactions from a multiple of 2^32.
pub fn set_epoch(node: &Node, epoch: u32) -> Result<()> {
    run(tool(node, "pg_resetwal")
        .arg(format!("--epoch={epoch}"))
        .arg(node.data_directory()))
    .map(drop)
}

fn script(mut psql: Command, statements: &[&str]) -> Command {
    psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1"]);
    psql.args(statements.iter().flat_map(|statement| ["-c", statement]));
    psql
}

impl Task {
    /// All tasks in turn.
    #[must_use]
    pub fn nth(number: usize) -> Task {
        let all = [&LOCAL[..], &REPLICATED].concat();
        all[number % all.len()]
    }

    /// Does it change the schema?
    #[must_use]
    pub fn is_replicated(self) -> bool {
        REPLICATED.contains(&self)
    }

    /// Waits for locks for as long as it takes, and must succeed. As on one server it may lose a deadlock, and is repeated then.
    pub fn complete(self, node: &Node) -> Result<()> {
        let mut attempts = (0..5).map(|_| self.attempt(node, "-c statement_timeout=55s"));
        let printed = attempts.find(|outcome| !outcome.as_ref().is_err_and(is_deadlock));
        let printed = printed.context("it always deadlocks").flatten();
        let printed = printed.with_context(|| format!("{self:?} on {}", node.name()))?;
        ensure!(!printed.contains("pgaa"), "{self:?} shows {printed}");
        Ok(())
    }

    fn attempt(self, node: &Node, options: &str) -> Result<String> {
        let mut command = match self {
            Task::Owner(statement) => script(node.application(node, "psql"), &[statement]),
            Task::Superuser(statements) => script(tool(node, "psql"), statements),
            Task::Program(words) => {
                let mut command = tool(node, words[0]);
                command.args(&words[1..]);
                command
            }
        };
        run(command
            .env(
                "PGOPTIONS",
                format!("{options} -c client_min_messages=error"),
            )
            .env("PGCONNECT_TIMEOUT", "30"))
    }
}

/// Has PostgreSQL rolled the statement back to end a deadlock?
#[must_use]
pub fn is_deadlock(error: &anyhow::Error) -> bool {
    format!("{error:#}").contains("deadlock detected")
}

/// Runs random local tasks on these nodes during `work`, and also returns what became of each. They may fail: a server may be
/// down, and `work` may hold a lock until the task has given up.
pub fn during<T>(nodes: &[&Node], seed: u64, work: impl FnOnce() -> T) -> (T, Vec<String>) {
    let (mut random, mut log) = (StdRng::seed_from_u64(seed), Vec::new());
    let entries = &mut log;
    let result = thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            loop {
                let node = nodes[random.random_range(0..nodes.len())];
                let task = LOCAL[random.random_range(0..LOCAL.len())];
                let outcome = task.attempt(node, "-c lock_timeout=1500ms -c statement_timeout=55s");
                entries.push(format!(
                    "{} has run {task:?}: {}",
                    node.name(),
                    outcome.map_or("failed", |_| "ok")
                ));
                if ended.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        work()
    });
    (result, log)
}
