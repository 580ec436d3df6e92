//! `verify`: asks the agent to compare tables on all nodes, and shows the outcome.

use super::args::{Global, Output};
use super::exit::{CommandFailure, Exit};
use super::render::{sanitize_text, verify as render};
use super::session::connect_to_agent;
use super::terminal::{new_page, print_text};
use pgaa_core::verify::{ComparisonReport, ComparisonRequest, ComparisonResult, ComparisonUpdate};
use std::io::{self, IsTerminal, Write};

/// Compares. The exit code follows from [`ComparisonReport::finding`].
pub async fn run_verify(
    global: &Global,
    request: ComparisonRequest,
    output: Output,
) -> Result<Exit, CommandFailure> {
    let mut client = connect_to_agent(global).await?;
    let mut news = client.verify(request).await?;
    let shown = io::stderr().is_terminal();
    loop {
        let next = tokio::select! {
            next = client.next(&mut news) => next,
            _ = tokio::signal::ctrl_c() => return Err(interrupted_failure(Exit::Degraded, "interrupted")),
        };
        let json = match next {
            Ok(Some(json)) => json,
            Ok(None) => return Err(interrupted_failure(Exit::Unreachable, "the agent stopped")),
            Err(error) => {
                let failure = CommandFailure::from(error);
                return Err(interrupted_failure(failure.exit, &failure.text));
            }
        };
        let read = serde_json::from_str(&json);
        match read.map_err(|error| unreadable_answer(&error))? {
            ComparisonUpdate::Progress {
                table,
                number,
                tables,
                rows,
                candidates,
            } if shown => {
                let text = format!(
                    "table {number} of {tables}: {}, {rows} rows compared, {candidates} to compare again",
                    sanitize_text(&table)
                );
                let _ = write!(io::stderr(), "\r\x1b[K{text}");
            }
            ComparisonUpdate::Progress { .. } => {}
            ComparisonUpdate::Report(report) => {
                if shown {
                    let _ = write!(io::stderr(), "\r\x1b[K");
                }
                return print_report(&report, output);
            }
        }
    }
}

fn interrupted_failure(exit: Exit, why: &str) -> CommandFailure {
    let text =
        format!("{why}; the comparison was interrupted. To resume it: pgaa-agent verify --resume");
    CommandFailure::new(exit, text)
}

fn unreadable_answer(error: &serde_json::Error) -> CommandFailure {
    let text = format!("the agent's answer can't be read ({error}); upgrade this program");
    CommandFailure::new(Exit::Unreachable, text)
}

fn print_report(report: &ComparisonReport, output: Output) -> Result<Exit, CommandFailure> {
    match output {
        Output::Json => {
            let json = serde_json::to_string(report).map_err(|error| unreadable_answer(&error))?;
            print_text(&format!("{json}\n"))?;
        }
        Output::Text => {
            let mut page = new_page();
            render::write_report(&mut page, report);
            print_text(&page.into_text())?;
        }
    }
    Ok(match report.finding() {
        ComparisonResult::Equal => Exit::Ok,
        ComparisonResult::Open => Exit::Degraded,
        ComparisonResult::Different => Exit::Critical,
    })
}
