//! The arguments, as clap reads them. Only names and types; what they do is in the modules
//! beside this one.

mod data;
mod mesh;
mod setup;

pub use data::*;
pub use mesh::*;
pub use setup::*;

use super::config::ConfigCommand;
use super::duration::read_duration;
use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use pgaa_network::balancer::BalancerFile;
use std::path::PathBuf;
use std::time::Duration;

/// Connects PostgreSQL servers into an active-active mesh
#[derive(Debug, Parser)]
#[command(
    name = "pgaa-agent",
    version,
    after_help = "Exit codes: 0 ok, 1 degraded, 2 critical, 3 agent unreachable, 4 time-out, \
                  64 usage, 77 permission, 78 configuration."
)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Arguments that every command takes.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// The agent's Unix socket
    #[arg(
        long,
        global = true,
        env = "PGAA_SOCKET",
        hide_env_values = true,
        value_name = "PATH"
    )]
    pub socket: Option<PathBuf>,
    /// Read only this configuration file
    #[arg(
        long,
        global = true,
        env = "PGAA_CONFIG",
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub config: Option<PathBuf>,
    /// Read the configuration from this directory instead of /etc/pgaa
    #[arg(
        long,
        global = true,
        env = "PGAA_CONFIG_DIR",
        hide_env_values = true,
        value_name = "DIR",
        conflicts_with = "config"
    )]
    pub config_dir: Option<PathBuf>,
    /// Log more; twice for everything
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
}

/// Text for people, or JSON for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Default)]
pub enum Output {
    /// For people
    #[default]
    Text,
    /// For programs; each document has the field `schema_version`
    Json,
}

/// Where the output format is asked for.
#[derive(Debug, Clone, Copy, Args)]
pub struct OutputArg {
    /// The output's format
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Output,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the agent (for systemd)
    #[command(hide = true)]
    Run,
    /// Show the health of the mesh
    ///
    /// Exit codes: 0 if the mesh is healthy, 1 if it is degraded, 2 if it is critical, 3 if the agent can't be
    /// reached.
    Status {
        /// Keep running, and show each change
        #[arg(short, long)]
        watch: bool,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Check whether this node is fit for production, or a database is fit for a mesh
    ///
    /// It changes nothing. Exit codes: 0 if all checks pass, 1 for a warning, 2 for a critical problem, 3 if the
    /// agent or the database can't be reached.
    Doctor(super::doctor::DoctorArgs),
    /// Show the replication lag between each pair of nodes
    Topology(OutputArg),
    /// Show who waits for rows of other nodes, and the tables whose rows travel most
    Locks(OutputArg),
    /// Show how far the nodes' clocks differ, and their time sources
    Clock(OutputArg),
    /// Show this node's event log
    Events {
        /// How far back, like 30m, 2h, 7d
        #[arg(long, value_parser = read_duration, value_name = "TIME")]
        since: Option<Duration>,
        /// Keep running, and show each new event
        #[arg(short, long)]
        follow: bool,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Wait for a condition
    Wait {
        /// The condition
        #[arg(long = "for", value_enum, value_name = "CONDITION")]
        goal: Goal,
        /// How long to wait, like 500ms, 60s, 5m; 0 checks once
        #[arg(long, value_parser = read_duration, default_value = "60s", value_name = "TIME")]
        timeout: Duration,
    },
    /// Compare the rows and the schema of all nodes; repair rows
    ///
    /// Applications can write meanwhile. The exit code is 2 if rows differ. It is 1 if some data was not compared
    /// (a node doesn't answer, unlogged tables), if the schema differs (indexes, columns, privileges and so on), or
    /// if rows violate a foreign key. Otherwise it is 0.
    Verify {
        /// SCHEMA.TABLE, or only TABLE if the name is unique; all tables if none is given
        tables: Vec<String>,
        /// Compare at full speed, without the pauses that limit the load
        #[arg(long)]
        no_throttle: bool,
        /// Repair rows that differ, by the rule of last-update-wins
        #[arg(long)]
        repair: bool,
        /// With --repair: only show which version would be kept, and why
        #[arg(long, requires = "repair")]
        dry_run: bool,
        /// With --repair: make the named tables on all nodes equal to those on NODE
        #[arg(long, value_name = "NODE", requires_all = ["repair", "tables"])]
        from: Option<String>,
        /// Resume the last interrupted comparison of this node, with its original options
        #[arg(long, conflicts_with_all = ["tables", "no_throttle", "repair"])]
        resume: bool,
        #[command(flatten)]
        output: OutputArg,
    },
    /// List conflicts, and decide those that wait for you
    #[command(subcommand)]
    Conflict(ConflictCommand),
    /// Show schema changes, and objects that can't be replicated
    #[command(subcommand)]
    Schema(SchemaCommand),
    /// List and fix the sequences that generate keys
    #[command(subcommand)]
    Sequences(SequencesCommand),
    /// Take backups; restore a copy, or deleted rows
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Write the database as SQL, for a server without pgaa
    ///
    /// The dump goes to standard output. It includes the application's extensions, its roles without passwords, and
    /// its sequences without the per-node ranges. Restore it with psql, as a superuser, into an empty database.
    Dump,
    /// Print the connection string for applications, and the root certificate for sslmode=verify-full
    ///
    /// Save the whole output in the file that sslrootcert names in the connection string. The certificate stays
    /// valid until you replace the mesh's keys other than by a routine rotation. It also survives a restore of the latest
    /// state from encrypted backups.
    Connection(OutputArg),
    /// Print the user-data or the files of a load balancer for this mesh
    ///
    /// A machine that boots with the user-data follows the mesh's members and passwords by itself. The single files don't: print
    /// them again when a node gets another address, or a role another password.
    Balancer {
        /// What to print
        #[arg(value_enum, default_value_t = BalancerFile::UserData)]
        file: BalancerFile,
        /// Lead to the nodes of this site, and to others only while none of these takes writes
        #[arg(long)]
        site: Option<String>,
    },
    /// Print the configuration with which Prometheus scrapes this mesh
    Prometheus {
        /// Let it ask this load balancer for the nodes, so that it finds new ones. Repeat it for several
        #[arg(long, value_name = "HOST")]
        balancer: Vec<String>,
    },
    /// Restart the servers, rotate the keys, or restore the whole mesh
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, remove or reinitialise nodes; restart PostgreSQL
    #[command(subcommand)]
    Node(NodeCommand),
    /// Choose which node takes the writes
    #[command(subcommand)]
    Home(HomeCommand),
    /// Create, list and revoke join tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Create the cluster although nodes are missing
    Bootstrap(BootstrapArgs),
    /// Check whether a database works on another version of PostgreSQL
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Change the settings of all nodes; check and show them
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Prepare PostgreSQL before its first start (for systemd)
    #[command(hide = true)]
    Provision {
        /// Only update the settings after a change of the server's version. Does nothing unless INSTANCE (such as
        /// 15-main) is the mesh's PostgreSQL cluster and is already provisioned
        #[arg(long, value_name = "INSTANCE")]
        before_start: Option<String>,
    },
    /// Run PostgreSQL and the agent as a container's first process
    ///
    /// It reads POSTGRES_USER, POSTGRES_DB, POSTGRES_PASSWORD and PGAA_TOKEN, or their _FILE forms. On SIGINT or SIGTERM it
    /// drains the node, and stops.
    Container {
        /// Run only the agent if the configuration is for a PostgreSQL in another container
        #[arg(long)]
        detect_sidecar: bool,
        /// PostgreSQL's options, like -c max_connections=200
        #[arg(last = true)]
        server_options: Vec<String>,
    },
    /// Print user-data for new machines
    #[command(subcommand)]
    CloudInit(CloudInitCommand),
    /// Prepare this machine to be copied as an image
    #[command(subcommand)]
    Image(ImageCommand),
    /// Start a mesh on this machine to try it out
    Demo(DemoArgs),
    /// Check the server module with the installed PostgreSQL and pglogical, in a scratch mesh
    ///
    /// It takes about a minute, and touches no running server. The exit code is 1 if a check fails.
    SelfTest,
    /// Print the completion script for a shell
    Completion {
        /// Which shell
        shell: Shell,
    },
    /// Print the manual page, or write all pages to a directory
    Man {
        /// The directory
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

/// Conditions to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Goal {
    /// This node admits applications; with one writer it may serve only reads
    Ready,
    /// This node belongs to a cluster
    Member,
    /// Every node is ready and replicates to all others, and all of them have what this one has committed
    Converged,
    /// The mesh has converged, and no node has rows left to compare or repair
    Repaired,
    /// This node has left the mesh
    Left,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn clap_finds_no_contradiction() {
        Cli::command().debug_assert();
    }
}
