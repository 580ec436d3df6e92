//! `conflicts`: what this node has met, and where there are the most.

use super::args::{ConflictsArgs, Global, Output, OutputArg};
use super::duration::read_duration;
use super::exit::{CommandFailure, Exit};
use super::render::conflicts as render;
use super::session::connect_to_agent;
use super::terminal::{new_page, print_text};
use clap::Args;
use pgaa_base::clock::Clocks;
use pgaa_core::conflicts::report::{ConflictQuery, ConflictReport};
use pgaa_core::time::Wall;
use std::time::Duration;

/// Single conflicts that are shown when nobody says how many.
const SHOWN: u32 = 20;

/// `conflict purge`
#[derive(Debug, Args)]
pub struct PurgeArgs {
    /// Keep records that are newer than this, like 12h, 7d; 0 keeps nothing
    #[arg(long, value_parser = read_duration, value_name = "TIME")]
    pub older_than: Duration,
    /// Only show what would be removed
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub output: OutputArg,
}

/// Asks, and shows the answer.
pub async fn run_conflicts(
    global: &Global,
    arguments: ConflictsArgs,
) -> Result<Exit, CommandFailure> {
    let since = i64::try_from(arguments.since.as_millis()).unwrap_or(i64::MAX);
    let pair = match arguments.pair.as_slice() {
        [one, other] => Some((one.clone(), other.clone())),
        [] => None,
        _ => {
            let text = "--pair takes two nodes: --pair db1,db2";
            return Err(CommandFailure::new(Exit::Usage, text));
        }
    };
    let query = ConflictQuery {
        since: Wall(Clocks::start().wall().0.saturating_sub(since)),
        table: arguments.table.filter(|table| !table.is_empty()),
        pair,
        limit: arguments.limit.unwrap_or(SHOWN),
    };
    let json = connect_to_agent(global).await?.conflicts(query).await?;
    match arguments.output.output {
        Output::Json => print_text(&format!("{json}\n"))?,
        Output::Text => {
            let report: ConflictReport = serde_json::from_str(&json).map_err(|error| {
                let text = format!(
                    "the agent's answer can't be read ({error}); upgrade this program, or read it \
                     with -o json"
                );
                CommandFailure::new(Exit::Unreachable, text)
            })?;
            let mut page = new_page();
            render::write_report(&mut page, &report);
            print_text(&page.into_text())?;
        }
    }
    Ok(Exit::Ok)
}
