//! The arguments of the commands that concern the database: conflicts, backups, sequences and the schema.

use super::OutputArg;
use crate::cli::duration::read_duration;
use crate::cli::restore::RestoreCommand;
use clap::{Args, Subcommand, ValueEnum};
use std::time::Duration;

/// `conflict`
#[derive(Debug, Subcommand)]
pub enum ConflictCommand {
    /// List the conflicts that this node detected, and where they are most frequent
    List(ConflictsArgs),
    #[command(flatten)]
    Incident(crate::cli::incidents::IncidentCommand),
    /// Decide a conflict, with `cluster.conflict_resolution = "error"`
    Decide {
        /// Its number, as `status` shows it
        conflict: i64,
        /// Which row all nodes get
        #[arg(value_enum)]
        decision: Decision,
    },
    /// Delete the copies of rows that this node keeps in conflicts, repairs, decided incidents, exports and skipped
    /// transactions
    ///
    /// Records that wait for a decision are kept. Decided incidents are deleted on all nodes.
    Purge(crate::cli::conflicts::PurgeArgs),
    /// Skip a transaction of another node that can't be applied here; it is exported first
    SkipTransaction {
        /// The other node: its name or UUID
        node: String,
        /// The LSN of the commit, or the transaction's number, as `status` shows them
        transaction: String,
        #[command(flatten)]
        output: OutputArg,
    },
}

/// `conflict list`
#[derive(Debug, Args)]
pub struct ConflictsArgs {
    /// How far back, like 30m, 2h, 7d
    #[arg(long, value_parser = read_duration, default_value = "1d", value_name = "TIME")]
    pub since: Duration,
    /// Only conflicts in this table: SCHEMA.TABLE, or only TABLE
    #[arg(long)]
    pub table: Option<String>,
    /// Only conflicts between these two nodes
    #[arg(long, value_delimiter = ',', value_name = "NODE,NODE")]
    pub pair: Vec<String>,
    /// How many conflicts are listed, at most 1000 [default: 20]
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<u32>,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Which of two rows in a conflict all nodes get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Decision {
    /// The newer row, which was written on this node
    KeepLocal,
    /// The older row, which came from another node
    ApplyRemote,
}

/// `backup`
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Those that are kept.
    #[command(flatten)]
    Keep(KeepCommand),
    /// The ways back.
    #[command(flatten)]
    Restore(RestoreCommand),
}

/// `backup`, of those that are kept.
#[derive(Debug, Subcommand)]
pub enum KeepCommand {
    /// Show which node takes the backups, or give that task to another one
    Owner {
        /// The name or UUID of the new owner, which takes a full backup at once
        #[arg(long, value_name = "NODE")]
        move_to: Option<String>,
        #[command(flatten)]
        output: OutputArg,
    },
    /// List the backups of each mesh, and the times that can be restored; also works without a running agent
    List(OutputArg),
    /// Show the owner, the running, last and next backup, and WAL that is not archived yet
    Status(OutputArg),
    /// Take a backup now; only on the node that owns the backups
    Run {
        /// Which kind
        #[arg(value_enum, default_value_t = BackupKindArg::Full)]
        kind: BackupKindArg,
    },
}

/// The kinds of backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum BackupKindArg {
    /// Everything
    Full,
    /// What has changed since the last full backup
    Differential,
    /// What has changed since the last backup of any kind
    Incremental,
}

/// `sequences`
#[derive(Debug, Subcommand)]
pub enum SequencesCommand {
    /// List the sequences that generate keys
    List(OutputArg),
    /// Give each node its own range of a sequence's values
    Fix {
        /// Only these sequences; all that need it if none is given
        sequences: Vec<String>,
        /// Only show what would be done
        #[arg(long)]
        dry_run: bool,
    },
}

/// `schema`
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// Show the schema changes of all nodes, the newest first
    Log {
        /// How many changes to show
        #[arg(long, default_value_t = 20, value_name = "NUMBER")]
        limit: u32,
        #[command(flatten)]
        output: OutputArg,
    },
    /// List the objects that can't be replicated, with a remedy for each
    Check(OutputArg),
    /// Let this node change the schema without a member that is down, for ten minutes
    ///
    /// A schema change needs a majority of the members, so that the two sides of a network partition never both
    /// change the schema. Use this only if the member is down. If it is only unreachable from here, applications
    /// may still be using it. The member receives the changes when it returns.
    AllowWithout {
        /// Its name or UUID
        node: String,
    },
}

/// `upgrade`
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// List the objects of a database that this machine's PostgreSQL version rejects
    ///
    /// Run this on a new machine before it joins. It dumps the database's schema, and restores it in a temporary
    /// server. It changes nothing in the database. The exit code is 1 if it finds a problem.
    Check {
        /// The database, for example postgresql://postgres@10.0.0.1/shop. Set a password in PGPASSWORD
        database: String,
        #[command(flatten)]
        output: OutputArg,
    },
}
