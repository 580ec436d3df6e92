//! `backup`: who owns the backups, what there is, how it goes.

use super::acting::run_act;
use super::args::{BackupKindArg, Global, KeepCommand, Output, OutputArg};
use super::exit::{CommandFailure, Exit};
use super::reading::parse_report;
use super::render::backup as render;
use super::session::{agent_sockets, connect_to_agent};
use super::terminal::{new_page, print_text};
use pgaa_backup::Listing;
use pgaa_core::backup::BackupKind;
use pgaa_core::status::{BackupReport, StatusReport};
use pgaa_network::control::Act;
use pgaa_network::control::client::{Client, ClientError};

/// Runs one of them.
pub async fn run_backup(global: &Global, command: KeepCommand) -> Result<Exit, CommandFailure> {
    match command {
        KeepCommand::Owner { move_to, output } => {
            let move_to = move_to.filter(|node| !node.is_empty());
            run_act(global, Act::BackupOwner { move_to }, output.output).await
        }
        KeepCommand::List(OutputArg { output }) => list_backups(global, output).await,
        KeepCommand::Status(OutputArg { output }) => show_status(global, output).await,
        KeepCommand::Run { kind } => {
            let kind = match kind {
                BackupKindArg::Full => BackupKind::Full,
                BackupKindArg::Differential => BackupKind::Differential,
                BackupKindArg::Incremental => BackupKind::Incremental,
            };
            run_act(global, Act::BackupRun { kind }, Output::Text).await
        }
    }
}

async fn list_backups(global: &Global, output: Output) -> Result<Exit, CommandFailure> {
    let outcome = match Client::connect(&agent_sockets(global)).await {
        Err(ClientError::NotRunning { .. })
            if global.socket.is_none() || global.config.is_some() =>
        {
            super::restore::list_without_agent(global).await?
        }
        client => client?.act(Act::BackupList).await?,
    };
    let listing = serde_json::from_value::<Listing>(outcome.json.clone());
    match (listing, output) {
        (Ok(listing), Output::Text) if outcome.done && listing.count() > 0 => {
            let mut page = new_page();
            render::write_list(&mut page, &listing);
            print_text(&page.into_text())?;
            Ok(Exit::Ok)
        }
        _ => super::acting::print_outcome(&outcome, output),
    }
}

async fn show_status(global: &Global, output: Output) -> Result<Exit, CommandFailure> {
    let report: StatusReport = parse_report(&connect_to_agent(global).await?.status().await?)?;
    let Some(backup) = &report.backup else {
        let text = "backups are off: set backup.repository (pgaa-agent config sample shows how)";
        return Err(CommandFailure::new(Exit::Degraded, text));
    };
    match output {
        Output::Json => print_text(&format!("{}\n", to_json(backup)?))?,
        Output::Text => {
            let mut page = new_page();
            render::write_status(&mut page, backup, &report);
            print_text(&page.into_text())?;
        }
    }
    Ok(Exit::Ok)
}

fn to_json(backup: &BackupReport) -> Result<String, CommandFailure> {
    serde_json::to_string(backup).map_err(|error| {
        CommandFailure::new(Exit::Unreachable, format!("it can't be printed: {error}"))
    })
}
