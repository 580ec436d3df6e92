//! The arguments of the commands that go back in time.

use crate::cli::args::OutputArg;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// The subcommands of `backup` that restore.
#[derive(Debug, Subcommand)]
pub enum RestoreCommand {
    /// Restore the database to a point in time, as a separate copy beside the live one
    Restore {
        /// The directory for the copy; it must be empty or not exist
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
        #[command(flatten)]
        past: PastArgs,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Stop and remove a restored copy
    RemoveCopy {
        /// Its directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Delete all backups of another mesh from the repository
    RemoveMesh {
        /// Its ID or the first digits, as `pgaa-agent backup list` shows it
        #[arg(value_name = "ID")]
        mesh: String,
        /// Delete the backups; without this the command only describes the mesh
        #[arg(long)]
        yes: bool,
    },
    /// Restore this node's newest backup, and compare every row with the live ones
    Verify {
        /// Restore below this directory, and remove it afterwards [default: the state directory]
        #[arg(long, value_name = "DIR")]
        scratch: Option<PathBuf>,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Show which rows were deleted or changed since a given time
    Diff(DiffArgs),
    /// Reinsert the rows that were deleted since a given time
    RecoverRows {
        #[command(flatten)]
        diff: DiffArgs,
        /// Also set changed rows to their former values
        #[arg(long)]
        changed: bool,
        /// Don't ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// Which past.
#[derive(Debug, Clone, Args)]
pub struct PastArgs {
    /// The time to restore to: "2026-11-21 20:10:00" (this machine's time zone), "2026-11-21T20:10:00Z" or "20m
    /// ago"; "latest" if not given
    #[arg(long, value_name = "TIME")]
    pub target_time: Option<String>,
    /// The stanza (one node's backups) to restore from, as `pgaa-agent backup list` shows it; chosen automatically
    /// if not given
    #[arg(long, value_name = "STANZA")]
    pub stanza: Option<String>,
    /// Use the backups of another mesh: its ID or the first digits, as `pgaa-agent backup list` shows it
    #[arg(long, value_name = "ID", conflicts_with = "stanza")]
    pub mesh: Option<String>,
}

/// `backup diff` and `backup recover-rows`
#[derive(Debug, Args)]
pub struct DiffArgs {
    /// SCHEMA.TABLE, or only TABLE if the name is unique; all tables if none is given
    pub tables: Vec<String>,
    #[command(flatten)]
    pub past: PastArgs,
    /// Compare with this copy, which `backup restore --to DIR` made, instead of restoring one
    #[arg(long, value_name = "DIR", conflicts_with_all = ["target_time", "stanza", "mesh", "scratch"])]
    pub from: Option<PathBuf>,
    /// Restore below this directory, and remove it afterwards [default: the state directory]
    #[arg(long, value_name = "DIR")]
    pub scratch: Option<PathBuf>,
    /// How many rows of each table are shown with their values
    #[arg(long, default_value_t = 100, value_name = "COUNT")]
    pub rows: usize,
    #[command(flatten)]
    pub output: OutputArg,
}
