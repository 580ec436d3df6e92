//! The commands that ask the agent to do something.

use super::args::{
    Global, Machines, Output, OutputArg, SequencesCommand, TokenCommand, VoteCommand,
};
use super::exit::{CommandFailure, Exit};
use super::reading::parse_report;
use super::render::sanitize_text;
use super::session::connect_to_agent;
use super::terminal::print_text;
use pgaa_core::ids::NodeId;
use pgaa_core::status::StatusReport;
use pgaa_network::control::{Act, ActOutcome, CaText};
use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::Path;
use zeroize::Zeroizing;

/// Sends a command to the agent, and prints its outcome.
pub async fn run_act(global: &Global, act: Act, output: Output) -> Result<Exit, CommandFailure> {
    let outcome = connect_to_agent(global).await?.act(act).await?;
    print_outcome(&outcome, output)
}

/// A file with a CA has a few kilobytes.
const CA_BYTES_MAX: u64 = 64 * 1024;

/// Reads a CA's file. The agent may not be able to read it.
pub fn ca_text(file: &Path) -> Result<CaText, CommandFailure> {
    let mut text = Zeroizing::new(String::new());
    let read = File::open(file)
        .map(|open| open.take(CA_BYTES_MAX))
        .and_then(|mut open| open.read_to_string(&mut text));
    match read {
        Ok(_) => Ok(CaText(text)),
        Err(error) => {
            let why = format!("{} can't be read: {error}", file.display());
            Err(CommandFailure::new(Exit::Usage, why))
        }
    }
}

pub(super) fn print_outcome(outcome: &ActOutcome, output: Output) -> Result<Exit, CommandFailure> {
    if output == Output::Json && !outcome.json.is_null() {
        print_text(&format!("{}\n", outcome.json))?;
    } else if outcome.done {
        print_text(&format!("{}\n", sanitize_lines(&outcome.text)))?;
    }
    if outcome.done {
        return Ok(Exit::Ok);
    }
    Err(CommandFailure::new(
        Exit::Degraded,
        sanitize_lines(&outcome.text),
    ))
}

/// The agent's lines stay lines; anything else that steers a terminal goes.
pub(super) fn sanitize_lines(text: &str) -> String {
    text.trim_end()
        .lines()
        .map(sanitize_text)
        .collect::<Vec<_>>()
        .join("\n")
}

/// `token`
pub async fn run_token(global: &Global, command: TokenCommand) -> Result<Exit, CommandFailure> {
    match command {
        TokenCommand::Create {
            ttl,
            machines: Machines(machines),
            output,
        } => run_act(global, Act::TokenCreate { ttl, machines }, output.output).await,
        TokenCommand::List(OutputArg { output }) => run_act(global, Act::TokenList, output).await,
        TokenCommand::Revoke { id } => run_act(global, Act::TokenRevoke { id }, Output::Text).await,
    }
}

/// `sequences`
pub async fn run_sequences(
    global: &Global,
    command: SequencesCommand,
) -> Result<Exit, CommandFailure> {
    match command {
        SequencesCommand::List(OutputArg { output }) => {
            run_act(global, Act::SequencesList, output).await
        }
        SequencesCommand::Fix { sequences, dry_run } => {
            run_act(
                global,
                Act::SequencesFix { sequences, dry_run },
                Output::Text,
            )
            .await
        }
    }
}

fn parse_uuid(what: &str, text: &str) -> Result<NodeId, CommandFailure> {
    text.parse()
        .map_err(|error| CommandFailure::new(Exit::Usage, format!("{what}: {error}")))
}

/// `bootstrap vote`
pub async fn run_vote(global: &Global, command: VoteCommand) -> Result<Exit, CommandFailure> {
    match command {
        VoteCommand::Show(OutputArg { output }) => run_act(global, Act::PromiseShow, output).await,
        VoteCommand::Release { candidate } => {
            let candidate = parse_uuid("the candidate", &candidate)?;
            run_act(global, Act::PromiseRelease { candidate }, Output::Text).await
        }
    }
}

/// `bootstrap --single-node`. Two foundings can't be repaired, so nothing here may be automatic: a
/// script that runs on every machine must not get through by chance.
pub async fn run_bootstrap(
    global: &Global,
    holder: Option<String>,
    yes: bool,
) -> Result<Exit, CommandFailure> {
    let holder = holder
        .map(|text| parse_uuid("--voted-for", &text))
        .transpose()?;
    let mut client = connect_to_agent(global).await?;
    let report = parse_report(&client.status().await?)?;
    if report.node.ordinal.is_some() {
        let text = format!(
            "{} is a member of a cluster already: pgaa-agent node list",
            sanitize_text(&report.answered_by.name)
        );
        return Err(CommandFailure::new(Exit::Usage, text));
    }
    if holder.is_none() && (yes || !io::stdin().is_terminal()) {
        let text = "standard input is not a terminal, so confirm with --voted-for UUID, with the candidate that this node has \
         voted for: pgaa-agent bootstrap vote show (this node's own UUID if it has not voted)";
        return Err(CommandFailure::new(Exit::Usage, text));
    }
    let promise_holder = promise_holder(&report, holder);
    if holder.is_none() && !prompt_for_confirmation(&report)? {
        return Err(CommandFailure::new(Exit::Degraded, "nothing was done"));
    }
    print_outcome(
        &client.act(Act::FoundOnlyMe { promise_holder }).await?,
        Output::Text,
    )
}

/// A node that has promised itself to nobody is its own holder.
fn promise_holder(report: &StatusReport, given: Option<NodeId>) -> Option<NodeId> {
    let promised = report
        .founding
        .as_ref()
        .and_then(|founding| founding.promised_to);
    match given {
        Some(own) if own == report.answered_by.node && promised.is_none() => None,
        Some(given) => Some(given),
        None => promised,
    }
}

fn prompt_for_confirmation(report: &StatusReport) -> Result<bool, CommandFailure> {
    let name = sanitize_text(&report.answered_by.name);
    let missing = report
        .founding
        .as_ref()
        .map(|founding| founding.missing.join(", "));
    let missing = missing
        .filter(|list| !list.is_empty())
        .unwrap_or("nobody".to_owned());
    print_text(&format!(
        "{name} alone becomes the cluster; the others join it later.\n\
         Missing: {}.\n\
         If one of them forms a cluster as well, there are two, and they can't be merged.\n\
         Go on only if none of them runs, or all are empty.\n\
         Type the name of this node to go on: ",
        sanitize_text(&missing)
    ))?;
    io::stdout().flush()?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    Ok(line.trim() == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_fixtures as fixture;

    #[test]
    fn the_holder_is_the_one_given_else_the_one_shown() {
        let mut report = fixture::forming();
        assert_eq!(promise_holder(&report, None), Some(fixture::node(2)));
        assert_eq!(
            promise_holder(&report, Some(fixture::node(3))),
            Some(fixture::node(3))
        );
        report.founding.as_mut().unwrap().promised_to = None;
        assert_eq!(promise_holder(&report, Some(fixture::node(1))), None);
        assert_eq!(
            promise_holder(&report, Some(fixture::node(3))),
            Some(fixture::node(3))
        );
    }

    #[test]
    fn an_agents_text_keeps_its_lines_and_loses_its_escapes() {
        assert_eq!(sanitize_lines("a\nb\x1b[2J\n\n"), "a\nb?[2J");
    }
}
