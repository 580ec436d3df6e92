//! The arguments of the commands that set up machines: user-data, images and the demo.

use super::OutputArg;
use crate::cli::cloud_init::{CurrentArgs, RenderArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// `cloud-init`
#[derive(Debug, Clone, Subcommand)]
pub enum CloudInitCommand {
    /// Print user-data with a new join token: the same for every machine
    Render(Box<RenderArgs>),
    /// Print the user-data of this running mesh, with its present settings and a valid join token
    ///
    /// Run it as root on a node. New machines get that node's site and role. The options default to those with which its own
    /// user-data was rendered.
    Current(Box<CurrentArgs>),
}

/// `image`
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum ImageCommand {
    /// List the machine-specific state that an image must not contain
    Check,
    /// Remove this machine's identity; databases are only listed, not removed
    Prepare,
}

/// `demo`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DemoArgs {
    #[command(subcommand)]
    pub command: Option<DemoCommand>,
    /// How many nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Spread them over two sites, each with a role that writes only on that site's home
    #[arg(long)]
    pub sites: bool,
}

/// What to do with a demo that stays.
#[derive(Debug, Subcommand)]
pub enum DemoCommand {
    /// Start a mesh and leave it running
    Up {
        /// How many nodes
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
        nodes: u16,
        /// Spread them over two sites, each with a role that writes only on that site's home
        #[arg(long)]
        sites: bool,
        /// The directory for all files
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Start one more node
    Add {
        /// The demo's directory
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        #[command(flatten)]
        output: OutputArg,
    },
    /// Stop and remove everything
    Down {
        /// The demo's directory
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
}
