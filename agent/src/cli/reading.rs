//! The commands that only read: status, nodes, topology, locks, clock, events.

use super::args::{Global, Output};
use super::exit::{CommandFailure, Exit};
use super::render::{Page, clock, locks, members, outcome, status, topology};
use super::session::connect_to_agent;
use super::terminal::{new_page, print_text, redraw_screen};
use pgaa_base::clock::Clocks;
use pgaa_core::finding::Health;
use pgaa_core::status::{SCHEMA_VERSION, StatusReport};
use pgaa_network::control::client::Client;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// The part of a report to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportView {
    /// All of it.
    Status,
    /// The nodes.
    Nodes,
    /// The edges.
    Topology,
    /// The clocks.
    Clock,
    /// The row locks.
    Locks,
}

/// The fields that every version of the report has.
#[derive(Deserialize)]
struct StableFields {
    schema_version: u32,
    health: Health,
}

/// Reads a report, or says that this program is too old for it.
pub fn parse_report(json: &str) -> Result<StatusReport, CommandFailure> {
    serde_json::from_str(json).map_err(|error| {
        let version = serde_json::from_str::<StableFields>(json).map(|e| e.schema_version);
        let text = match version {
            Ok(version) if version != SCHEMA_VERSION => format!(
                "the agent speaks version {version} of the report, this program version \
                 {SCHEMA_VERSION}; upgrade this program, or read it with -o json"
            ),
            Ok(_) | Err(_) => {
                format!(
                    "the agent's report can't be read ({error}); upgrade this program, or \
                         read it with -o json"
                )
            }
        };
        CommandFailure::new(Exit::Unreachable, text)
    })
}

fn render_view(view: ReportView, report: &StatusReport) -> String {
    let mut page = new_page();
    match view {
        ReportView::Status => status::write_report(&mut page, report),
        ReportView::Nodes => members::write_long(&mut page, report),
        ReportView::Clock => clock::write_report(&mut page, report),
        ReportView::Locks => locks::write_report(&mut page, report.locks.as_ref()),
        ReportView::Topology => {
            page.heading("EDGES", &topology::edge_summary(report));
            status::write_legend(&mut page);
            topology::write_matrix(&mut page, report);
            if let Some(held) = topology::retained_summary(report) {
                let text = format!("WAL is retained: {held}");
                page.paragraph("  ", super::render::Tint::Plain, &text);
            }
            for text in topology::describe_differing(report, |_| true) {
                page.paragraph("  ", super::render::Tint::Plain, &text);
            }
        }
    }
    page.into_text()
}

/// `status`, `node list`, `topology` and `locks`.
pub async fn show_report(
    global: &Global,
    view: ReportView,
    output: Output,
) -> Result<Exit, CommandFailure> {
    let json = connect_to_agent(global).await?.status().await?;
    print_report(&json, view, output)
}

fn print_report(json: &str, view: ReportView, output: Output) -> Result<Exit, CommandFailure> {
    let health = match output {
        Output::Json => {
            print_text(&format!("{json}\n"))?;
            serde_json::from_str::<StableFields>(json).map_or(Health::Ok, |essence| essence.health)
        }
        Output::Text => {
            let report = parse_report(json)?;
            print_text(&render_view(view, &report))?;
            report.health
        }
    };
    // The listings are answers in themselves; only `status` says how well it goes.
    Ok(if view == ReportView::Status {
        health.into()
    } else {
        Exit::Ok
    })
}

/// `clock`: of the report, what concerns clocks.
pub async fn show_clock(global: &Global, output: Output) -> Result<Exit, CommandFailure> {
    let json = connect_to_agent(global).await?.status().await?;
    if output == Output::Text {
        return print_report(&json, ReportView::Clock, output);
    }
    let report = parse_report(&json)?;
    let members: Vec<_> = report
        .members
        .iter()
        .map(|member| json!({ "node": member.node, "name": member.name, "clock": member.clock }))
        .collect();
    let document = json!({
        "schema_version": SCHEMA_VERSION,
        "answered_by": report.answered_by,
        "members": members,
        "clock": report.clock,
        "findings": clock::clock_findings(&report).collect::<Vec<_>>(),
    });
    print_text(&format!("{document}\n"))?;
    Ok(Exit::Ok)
}

/// `status --watch`: until it is interrupted. On a terminal it outlives a restart of the agent.
pub async fn watch_status(global: &Global, output: Output) -> Result<Exit, CommandFailure> {
    let redrawing = output == Output::Text && std::io::IsTerminal::is_terminal(&std::io::stdout());
    if redrawing {
        print_text("\x1b[2J")?;
    }
    loop {
        let failure = match follow_status(global, output).await {
            Ok(()) => CommandFailure::new(Exit::Unreachable, "the agent has ended"),
            Err(failure) => failure,
        };
        let passing = matches!(failure.exit, Exit::Unreachable | Exit::TimedOut);
        if !redrawing || !passing {
            return Err(failure);
        }
        redraw_screen(&format!("{failure}\n"))?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn follow_status(global: &Global, output: Output) -> Result<(), CommandFailure> {
    let mut client = connect_to_agent(global).await?;
    let mut documents = client.watch_status().await?;
    while let Some(json) = client.next(&mut documents).await? {
        match output {
            Output::Json => print_text(&format!("{json}\n"))?,
            Output::Text => redraw_screen(&render_view(ReportView::Status, &parse_report(&json)?))?,
        }
    }
    Ok(())
}

/// `events`.
pub async fn show_events(
    global: &Global,
    since: Option<Duration>,
    follow: bool,
    output: Output,
) -> Result<Exit, CommandFailure> {
    let mut client = connect_to_agent(global).await?;
    let now_ms = Clocks::start().wall().0;
    let since_ms = since.map_or(0, |since| {
        now_ms.saturating_sub(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    });
    let mut documents = client.events(since_ms, follow).await?;
    let mut some = false;
    while let Some(json) = client.next(&mut documents).await? {
        some = true;
        match output {
            Output::Json => print_text(&format!("{json}\n"))?,
            Output::Text => print_text(&render_event(&client, &json)?)?,
        }
    }
    if !some && output == Output::Text {
        print_text("no events in that time; pgaa-agent status shows the current state\n")?;
    }
    Ok(Exit::Ok)
}

fn render_event(client: &Client, json: &str) -> Result<String, CommandFailure> {
    let mut page: Page = new_page();
    outcome::write_event(&mut page, &client.read_event(json)?);
    Ok(page.into_text())
}
