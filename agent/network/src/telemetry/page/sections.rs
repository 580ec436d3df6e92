//! The page's lists and tables.

use super::{Tone, public, utc_time};
use maud::{Html, html};
use pgaa_base::events::{Event, EventKind, Severity};
use pgaa_base::words;
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::EdgeState;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::finding::{FindingCode, Health};
use pgaa_core::ids::NodeId;
use pgaa_core::status::shared::{MemberFinding, additional_findings};
use pgaa_core::status::{EdgeRow, MemberReport, StatusReport};
use std::collections::BTreeMap;

/// The newest events are shown.
const EVENTS_MAX: usize = 15;

/// The matrix of more nodes needs the whole width.
const MATRIX_NARROW_MAX: usize = 5;

/// An edge with this lag stands out.
const SLOW_MS: i64 = 3_000;

pub(super) fn member_state(member: &MemberReport) -> (Tone, String) {
    match (member.reach, member.state) {
        (Reach::Down, _) => (Tone::Bad, "no answer".to_owned()),
        (_, None) | (Reach::Unknown, _) => (Tone::Idle, "unknown".to_owned()),
        (_, Some(NodeState::Ready)) => (Tone::Good, "ready".to_owned()),
        (_, Some(state @ (NodeState::Quarantined | NodeState::Booting))) => {
            (Tone::Bad, state.label().to_owned())
        }
        (_, Some(state)) => (Tone::Odd, state.label().replace('_', " ")),
    }
}

/// The lag of an edge that replicates, or else its state.
pub(super) fn edge_state(edge: &EdgeRow) -> (Tone, String) {
    let word = || edge.state.label().replace('_', " ");
    match (edge.state, edge.lag_ms) {
        _ if edge.is_applying() => (Tone::Odd, "applying".to_owned()),
        (EdgeState::Down, _) if edge.relayed_by.is_some() => (Tone::Odd, "relayed".to_owned()),
        (EdgeState::Replicating, Some(lag)) => (
            if lag < SLOW_MS { Tone::Good } else { Tone::Odd },
            words::format_lag(lag),
        ),
        (EdgeState::Replicating, None) => (Tone::Good, word()),
        (state, _) if state == edge.desired || state == EdgeState::Unknown => (Tone::Idle, word()),
        (EdgeState::Connecting, _) => (Tone::Odd, "stalled".to_owned()),
        _ => (Tone::Bad, word()),
    }
}

fn name_of(report: &StatusReport, node: NodeId) -> &str {
    report
        .members
        .iter()
        .find(|member| member.node == node)
        .map_or("", |member| &member.name)
}

pub(super) fn render_warnings(report: &StatusReport) -> Html {
    let own = report
        .findings
        .iter()
        .filter(|it| it.code.known() != Some(FindingCode::MemberProblem));
    let own = own.map(|finding| MemberFinding {
        members: vec![report.answered_by.name.as_str()],
        finding,
    });
    let mut all: Vec<_> = own
        .chain(additional_findings(&report.findings, &report.members))
        .collect();
    all.sort_by_key(|one| std::cmp::Reverse(one.finding.severity));
    html! {
        section #warnings .wide hidden[all.is_empty()] {
            h2 { "Warnings" }
            @for MemberFinding { members, finding } in &all {
                @let (text, command) = public::finding_text(finding);
                @let (tone, word) = match finding.severity {
                    Health::Ok => (Tone::Idle, "notice"),
                    Health::Degraded => (Tone::Odd, "warning"),
                    Health::Critical => (Tone::Bad, "critical"),
                };
                article class=(tone.class()) {
                    p { (tone.badge(word)) " " span .faint { (finding.code.as_str()) " on " bdi { (members.join(", ")) } } }
                    p { (text) }
                    p { code { (command) } }
                }
            }
        }
    }
}

pub(super) fn render_nodes(report: &StatusReport) -> Html {
    html! {
        section .wide { h2 { "Nodes" } div #nodes .scroll tabindex="0" { table {
            thead { tr { @for title in ["node", "state", "site", "writes", "clock", "against this clock", "PostgreSQL", "reported"] { th { (title) } } } }
            tbody { @for member in &report.members { (node_row(report, member)) } }
        } } }
    }
}

fn node_row(report: &StatusReport, member: &MemberReport) -> Html {
    let (tone, state) = member_state(member);
    let progress = report.node.progress.as_ref().filter(|_| member.local);
    let percent = progress
        .map(|it| it.percent())
        .or(member.copied_percent.map(u64::from));
    let me = report.answered_by.node;
    let offset = report
        .clock
        .rows
        .iter()
        .find(|row| (row.from, row.to) == (me, member.node));
    let version = member.versions.postgres;
    html! {
        tr {
            th scope="row" { bdi { (member.name) } }
            td {
                (tone.badge(&state))
                @if let Some(phase) = member.phase { " " (phase.label().replace('_', " ")) }
                @if let Some(percent) = percent { " " progress max="100" value=(percent) {} " " (percent) " %" }
            }
            td { bdi { (member.site) } }
            td {
                @if report.home.mesh == Some(member.node) { strong { "home" } }
                @else if member.gate_open { "open" } @else { "closed" }
                @for site in report.home.sites_of(member.node) {
                    br; @if site == member.site { "home of " } @else { "stands in for " } bdi { (site) }
                }
            }
            td { @if report.clock.odd.contains(&member.node) { (Tone::Bad.badge("wrong")) } @else { (words::format_clock(&member.clock)) } }
            td { @if let Some(row) = offset { (words::format_offset(row.offset_us, row.error_us)) } }
            td { @if version > 0 { (version / 10_000) "." (version % 10_000) } }
            td { (words::format_age(member.age_ms)) }
        }
    }
}

pub(super) fn render_lag(report: &StatusReport) -> Html {
    let edges: BTreeMap<_, _> = report
        .edges
        .iter()
        .map(|edge| ((edge.subscriber, edge.provider), edge))
        .collect();
    html! {
        section .wide[report.members.len() > MATRIX_NARROW_MAX] {
            h2 { "Edges " span .faint { "from a commit on the column's node to its arrival on the row's" } }
            div #edges .scroll tabindex="0" { table .matrix {
                thead { tr { td {} @for member in &report.members { th scope="col" { bdi { (member.name) } } } } }
                tbody { @for subscriber in &report.members { tr {
                    th scope="row" { bdi { (subscriber.name) } }
                    @for provider in &report.members {
                        @match edges.get(&(subscriber.node, provider.node)).map(|edge| edge_state(edge)) {
                            Some((Tone::Good, lag)) => td { (lag) },
                            Some((tone, state)) => td { (tone.badge(&state)) },
                            None => td .faint { "–" },
                        }
                    }
                } } }
            } }
        }
    }
}

pub(super) fn render_retained(report: &StatusReport) -> Html {
    let slots = report
        .edges
        .iter()
        .filter_map(|edge| Some((edge, edge.retained_bytes?, edge.budget_bytes?)));
    html! {
        section {
            h2 { "Retained WAL " span .faint {
                @if let Some(disk) = report.node.wal_disk { (words::format_bytes(disk.free_bytes)) " of " (words::format_bytes(disk.total_bytes)) " free here" }
            } }
            div #slots .scroll { table { @for (edge, bytes, budget) in slots { tr {
                th scope="row" { "for " bdi { (name_of(report, edge.subscriber)) } }
                td { progress max=(budget.max(1)) value=(bytes) {} }
                td {
                    (words::format_bytes(bytes)) " of " (words::format_bytes(budget))
                    @if let Some(seconds) = edge.full_in_s.filter(|seconds| *seconds < 86_400) { ", full in " (words::format_age(seconds.saturating_mul(1000))) }
                }
            } } } }
        }
    }
}

pub(super) fn render_backups(report: &StatusReport) -> Html {
    html! {
        section .wide[report.members.len() <= MATRIX_NARROW_MAX] {
            h2 { "What can be restored" }
            @if let Some(backup) = &report.backup {
                @for window in &backup.windows { p { (Tone::Good.badge("from")) " " (utc_time(window.from)) " to " (utc_time(window.until)) } }
                @for span in &backup.partial { p { (Tone::Odd.badge("without some node")) " " (utc_time(span.from)) " to " (utc_time(span.until)) } }
                @for gap in &backup.gaps { p { (Tone::Odd.badge("not from")) " " (utc_time(gap.from)) " to " (utc_time(gap.until)) } }
                @if backup.windows.is_empty() && backup.partial.is_empty() { p { "Nothing yet." } }
                @if let Some(running) = &backup.running {
                    p { (running.kind.label()) " backup " progress max="100" value=(running.percent) {} " " (running.percent) " %" }
                }
                p .faint {
                    @for owner in &backup.owners { bdi { (owner.name) } " keeps the backups. " }
                    @if let Some(last) = &backup.last { "The last one ended at " (utc_time(last.stopped_at)) "." }
                }
            } @else {
                p { "Nothing: " code { "[backup]" } " is not configured." }
            }
        }
    }
}

pub(super) fn render_events(events: &[Event]) -> Html {
    let is_shown = |event: &&Event| {
        event.severity != Severity::Info || event.kind != EventKind::Acted.to_string()
    };
    html! {
        section #events .wide {
            h2 { "Events " span .faint { "of this node, the newest first" } }
            ul { @for event in events.iter().rev().filter(is_shown).take(EVENTS_MAX) { li {
                time .faint { (utc_time(event.at)) } " "
                @match event.severity {
                    Severity::Info => (Tone::Idle.badge(&event.kind)),
                    Severity::Warning => (Tone::Odd.badge(&event.kind)),
                    Severity::Critical => (Tone::Bad.badge(&event.kind)),
                }
                " " (public::event_text(event))
            } } }
        }
    }
}
