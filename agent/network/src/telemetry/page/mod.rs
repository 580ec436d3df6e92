//! The page at `GET /`: HTML and SVG, rendered here. Its script only fetches it again.
//!
//! The port has no login, so every free text must pass [`public`]. maud escapes all names.

mod history;
mod picture;
mod plot;
mod public;
mod sections;
#[cfg(test)]
mod tests;

pub use history::History;

use super::readiness::LOOP_AGE_MAX;
use jiff::tz::TimeZone;
use maud::{DOCTYPE, Html, html};
use pgaa_base::events::Event;
use pgaa_base::words;
use pgaa_core::finding::Health;
use pgaa_core::status::StatusReport;
use pgaa_core::time::Wall;
use std::time::Duration;

pub const STYLE: &str = include_str!("page.css");
pub const SCRIPT: &str = include_str!("page.js");

/// How something stands. Each has a sign of its own, so that colour is never needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tone {
    Good,
    Idle,
    Odd,
    Bad,
}

impl Tone {
    fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Idle => "idle",
            Tone::Odd => "odd",
            Tone::Bad => "bad",
        }
    }

    fn sign(self) -> &'static str {
        match self {
            Tone::Good => "✓",
            Tone::Idle => "·",
            Tone::Odd => "!",
            Tone::Bad => "✕",
        }
    }

    fn badge(self, word: &str) -> Html {
        html! { span class={ "badge " (self.class()) } { span aria-hidden="true" { (self.sign()) " " } (word) } }
    }
}

fn utc_time(at: Wall) -> String {
    words::format_time(at, &TimeZone::UTC)
}

/// The whole page. `loop_age` is the time since the agent's loop has turned.
#[must_use]
pub fn render_page(
    report: &StatusReport,
    history: &History,
    events: &[Event],
    loop_age: Duration,
) -> String {
    let name = report
        .cluster
        .as_ref()
        .map_or("no cluster yet", |cluster| &cluster.name);
    let (tone, health) = match report.health {
        Health::Ok => (Tone::Good, "ok"),
        Health::Degraded => (Tone::Odd, "degraded"),
        Health::Critical => (Tone::Bad, "critical"),
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (name) ": " (health) " · pgaa" }
                link rel="icon" href="data:,";
                link rel="stylesheet" href="page.css";
                script type="module" src="page.js" {}
            }
            body {
                p #offline .banner role="alert" hidden { "✕ The agent doesn't answer. This is its last report." }
                main {
                    header {
                        h1 { bdi { (name) } " " (tone.badge(health)) }
                        (render_summary(report))
                        @if loop_age > LOOP_AGE_MAX {
                            p .banner { "✕ The agent has stalled: this report is " (loop_age.as_secs()) " s old." }
                        }
                    }
                    (sections::render_warnings(report))
                    section { h2 { "Mesh" } (picture::draw_mesh(report)) }
                    (plot::last_hour(history))
                    (sections::render_nodes(report))
                    (sections::render_lag(report))
                    (sections::render_retained(report))
                    (sections::render_backups(report))
                    (sections::render_events(events))
                }
            }
        }
    };
    page.into_string()
}

fn render_summary(report: &StatusReport) -> Html {
    let answered = &report.answered_by;
    html! {
        p .faint {
            @if let Some(cluster) = &report.cluster {
                (cluster.ready) " of " (cluster.members) " nodes ready · database " bdi { (cluster.database) } " · "
            }
            "as " bdi { (answered.name) } " sees it at " time { (utc_time(answered.at)) }
        }
    }
}
