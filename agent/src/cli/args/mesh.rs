//! The arguments of the commands that manage the mesh: its founding, nodes, homes, keys and tokens.

use super::OutputArg;
use crate::cli::duration::read_duration;
use crate::cli::restore::PastArgs;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// `node`
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the nodes
    List(OutputArg),
    /// Take this node out of the mesh, after all its changes have arrived on the others
    Leave {
        /// Don't wait for nodes that can't be reached
        #[arg(long)]
        force: bool,
    },
    /// Remove a dead node from the mesh for good
    Remove {
        /// Its name or UUID
        node: String,
        /// Proceed even if most of the other nodes can't be reached
        #[arg(long)]
        force: bool,
        /// An attacker may control the node: remove it even if it still answers, and give all other nodes new keys
        #[arg(long)]
        compromised: bool,
    },
    /// Empty this node, and let it join again
    ///
    /// Use this on a node that is quarantined because its database was rolled back (a snapshot, a restored disk).
    /// The agent first exports all its data to a file that `status` names. Then it drops the node's slots and
    /// subscriptions on all nodes, and the node joins like a new machine, with the rows of the mesh. Rows that only
    /// this node had remain only in that file; read it with `pg_restore`.
    ///
    /// You can also use it on any member, for example one with damaged pages, or where another node's schema change fails.
    /// The node first sends its own changes to all others, and is then copied from a healthy member, or from the one that
    /// made the schema change. All members must be running.
    Reinit {
        /// The name of this node, to confirm that its database is replaced
        node: String,
    },
    /// Restart PostgreSQL on this node, and wait until it is back
    ///
    /// The command refuses if the server would not start, or would not replicate. If the server fails to start, the
    /// agent restores its last working configuration.
    Restart {
        /// Restart even if that breaks replication
        #[arg(long)]
        force: bool,
    },
    /// Admit applications although PostgreSQL runs without the server module
    ///
    /// Concurrent writes on other nodes can be lost meanwhile. The permission ends when the server next starts with
    /// the module.
    AllowWithoutModule,
    /// Move applications to other nodes before PostgreSQL stops
    ///
    /// Run this before you stop PostgreSQL without systemd. The health checks send load balancers to other nodes,
    /// and the agent ends each session between two transactions. If you don't stop the server within 15 seconds,
    /// applications return.
    Drain {
        /// From systemd: only if INSTANCE (15-main) is the mesh's cluster
        #[arg(long, value_name = "INSTANCE", hide = true)]
        before_stop: Option<String>,
    },
}

/// `bootstrap`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BootstrapArgs {
    #[command(subcommand)]
    pub command: Option<BootstrapCommand>,
    /// Required: this node alone becomes the cluster, and the others join it
    #[arg(long, required = true)]
    pub single_node: bool,
    /// The candidate that this node has voted for, as `status` shows it; its own UUID if none
    #[arg(long, value_name = "UUID")]
    pub voted_for: Option<String>,
    /// Don't ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

/// `bootstrap`, with another command behind it.
#[derive(Debug, Subcommand)]
pub enum BootstrapCommand {
    /// Show or withdraw the vote of this node
    #[command(subcommand)]
    Vote(VoteCommand),
}

/// `bootstrap vote`
#[derive(Debug, Subcommand)]
pub enum VoteCommand {
    /// Show which candidate this node has voted for
    Show(OutputArg),
    /// Withdraw the vote for a candidate that is destroyed for good
    Release {
        /// The candidate's UUID
        candidate: String,
    },
}

/// `cluster`
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Restart the servers that need it, one at a time
    ///
    /// Each server is drained first, and the home restarts last. If a server fails to start, its agent restores the
    /// last working configuration, and the command stops. If the command is interrupted, run it again.
    Restart {
        /// Also restart the servers that don't need it
        #[arg(long)]
        all: bool,
    },
    /// Give all nodes new keys: CA, certificates, gossip keys
    ///
    /// The old keys become invalid, and all join tokens are revoked. Replication is interrupted for a few seconds.
    RotateKeys {
        /// Proceed even if most of the other nodes can't be reached
        #[arg(long)]
        force: bool,
        /// Keep join tokens, connections and the root certificate. Use this only if the old keys have not leaked
        ///
        /// The agents do this on a schedule, see security.rotate_keys_d.
        #[arg(long)]
        routine: bool,
        /// Use your organisation's CA: a PEM file with its key and certificates
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
    },
    /// Restore the whole mesh: run it on one node, and with --join on all others
    ///
    /// Stop all agents and PostgreSQL servers first. This node gets the rows of the backup, and forms a new cluster.
    /// The others are emptied and join it. The old data directories are kept beside the new ones. An unfinished
    /// restore continues when the command is repeated, and starts over when its arguments differ.
    Restore {
        #[command(flatten)]
        past: PastArgs,
        /// Join the cluster that another node restores, with an empty database
        #[arg(long, conflicts_with_all = ["target_time", "stanza", "mesh"])]
        join: bool,
        /// Undo the last restore on this node, finished or not, and put back its old database and identity
        #[arg(long, conflicts_with_all = ["target_time", "stanza", "mesh", "join"])]
        abandon: bool,
        /// Perform the restore; without this the command only lists the steps
        #[arg(long)]
        yes: bool,
    },
}

/// `home`
#[derive(Debug, Subcommand)]
pub enum HomeCommand {
    /// Make another node the home
    ///
    /// The new home first applies all that the old one has written. Without `--site` this moves the home of the mesh. If that
    /// isn't enforced, the node also becomes the home of its site, unless the site has roles.
    Move {
        /// Its name or ID. With `--site`, by default a server of that site
        #[arg(required_unless_present = "site")]
        node: Option<String>,
        /// Move this site's home. If the site has roles, the node can be in another site, and keeps the home until it stops
        #[arg(long, value_name = "NAME")]
        site: Option<String>,
        /// Run on that node, if it reports `no_home`: take over without the commits that it lacks. Those that arrive later and
        /// conflict become incidents. An enforced home of the mesh can't be forced
        #[arg(long)]
        force: bool,
    },
}

/// `token`
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token, and print it
    Create {
        /// How long it is valid, like 24h, 30d
        #[arg(long, value_parser = read_duration, value_name = "TIME")]
        ttl: Option<Duration>,
        /// How many machines can join with it, or "any"
        #[arg(long, value_parser = read_machines, value_name = "NUMBER", default_value = "1")]
        machines: Machines,
        #[command(flatten)]
        output: OutputArg,
    },
    /// List the tokens, without their secrets
    List(OutputArg),
    /// Revoke a token; nodes that used it stay members
    Revoke {
        /// The part between the dots of pgaa1.ID.SECRET
        id: String,
    },
}

/// The number of machines that a token admits; `None` for any number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Machines(pub Option<u32>);

fn read_machines(text: &str) -> Result<Machines, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Machines(Some(number))),
        _ if text == "any" => Ok(Machines(None)),
        Ok(0) | Err(_) => Err("write a number from 1, or any".to_owned()),
    }
}
