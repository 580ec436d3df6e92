//! `config`: the settings of this node and of the mesh.

mod change;
mod local;
pub mod restart;

use super::args::Global;
use super::exit::{CommandFailure, Exit};
use super::session::connect_to_agent;
use super::terminal::print_text;
use super::{acting, run_blocking};
use anyhow::Context;
use clap::Subcommand;
use pgaa_base::config;
use pgaa_network::control::{Act, ActOutcome, ConfigAct, MemberConfig};

/// `config`
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Change settings, PostgreSQL's parameters or access rules on all nodes
    ///
    /// Every node that answers checks the values first, and a majority of the agents must agree. Nodes that are down or join
    /// later get them too. They override the agents' files. For a setting that names a file, all nodes get its content.
    Set {
        /// For example work_mem=16MB or backup.keep_full=4. NAME+=VALUE adds to a list, and NAME-=VALUE removes from it
        #[arg(required = true, value_name = "NAME=VALUE")]
        assignments: Vec<String>,
        /// Only check the values, and show the difference
        #[arg(long)]
        dry_run: bool,
    },
    /// Undo `config set`, so that each node uses the values in its own files
    Unset {
        /// The settings
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Only show the difference
        #[arg(long)]
        dry_run: bool,
    },
    /// Change the settings of all nodes in $VISUAL or $EDITOR
    Edit {
        /// Don't ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Apply this node's files, as `systemctl reload pgaa-agent` does
    Reload,
    /// Report all errors in the configuration
    Check,
    /// Print the settings in force, and their sources
    Show {
        /// Print the source beside every value, also of defaults
        #[arg(long)]
        origin: bool,
    },
    /// Print a documented sample file
    Sample,
}

/// `config`
pub fn run_config(global: &Global, command: ConfigCommand) -> Result<Exit, CommandFailure> {
    match command {
        ConfigCommand::Set {
            assignments,
            dry_run,
        } => run_blocking(change::run_set(global, assignments, dry_run)),
        ConfigCommand::Unset { names, dry_run } => {
            run_blocking(change::run_unset(global, &names, dry_run))
        }
        ConfigCommand::Edit { yes } => run_blocking(change::run_edit(global, yes)),
        ConfigCommand::Reload => run_blocking(change::run_reload(global)),
        ConfigCommand::Check => local::run_check(global),
        ConfigCommand::Show { origin } => local::run_show(global, origin),
        ConfigCommand::Sample => {
            print_text(&config::sample_file())?;
            Ok(Exit::Ok)
        }
    }
}

/// Runs `balancer`. Printing user-data for the first time adds a setting to the mesh, so the command then waits until the agents have
/// restarted with it.
pub(super) async fn print_balancer(
    global: &Global,
    act: ConfigAct,
) -> Result<Exit, CommandFailure> {
    let outcome = connect_to_agent(global)
        .await?
        .act(Act::Config(act))
        .await?;
    if let Some(version) = outcome.json["version"].as_u64() {
        change::await_version(global, version).await;
    }
    if let Some(warning) = outcome.json["warning"].as_str() {
        super::session::print_notice(&acting::sanitize_lines(warning));
    }
    acting::print_outcome(&outcome, super::args::Output::Text)
}

/// Asks the agent; its refusal is a failure.
pub(super) async fn call_agent(
    global: &Global,
    act: ConfigAct,
) -> Result<ActOutcome, CommandFailure> {
    let outcome = connect_to_agent(global)
        .await?
        .act(Act::Config(act))
        .await?;
    if outcome.done {
        Ok(outcome)
    } else {
        Err(CommandFailure::new(
            Exit::Degraded,
            acting::sanitize_lines(&outcome.text),
        ))
    }
}

async fn fetch_states(global: &Global) -> Result<Vec<MemberConfig>, CommandFailure> {
    let json = call_agent(global, ConfigAct::States).await?.json;
    Ok(serde_json::from_value(json)
        .context("the agent's answer can't be read; restart the agent")?)
}

/// Prints text that may come from other nodes, at once.
fn print_sanitized(text: &str) -> Result<(), CommandFailure> {
    Ok(print_text(&format!("{}\n", acting::sanitize_lines(text)))?)
}
