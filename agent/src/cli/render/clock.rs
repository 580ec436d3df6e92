//! The matrix of clocks: rows have measured, columns were measured; and what each node's own
//! source of time says.

use super::{Align, Page, Table, Tint, status, words};
use pgaa_core::clock::{ClockSource, ClockVerdict};
use pgaa_core::finding::Finding;
use pgaa_core::ids::NodeId;
use pgaa_core::status::{ClockRow, MemberReport, StatusReport};
use std::collections::BTreeMap;

/// The narrowest a column of the matrix gets, with its gap, so that no number is cut.
const COLUMN_MIN: usize = 18;

/// Writes all that is known of the clocks.
pub fn write_report(page: &mut Page, report: &StatusReport) {
    page.heading("CLOCKS", &agreement_summary(report));
    if report.members.len() > 1 {
        let text = "how far each column's clock is ahead of the row's, as the row's node measured";
        let text = page.tinted(Tint::Faint, text);
        page.line(&text);
        write_matrix(page, report);
    }
    page.heading("SOURCES", "each node's clock, by its own time source");
    write_sources(page, report);
    let findings: Vec<&Finding> = clock_findings(report).collect();
    status::write_findings(page, &findings);
}

/// The findings that concern clocks.
pub fn clock_findings(report: &StatusReport) -> impl Iterator<Item = &Finding> {
    let findings = report.findings.iter();
    findings.filter(|finding| finding.code == "clock" || finding.code.starts_with("clock_"))
}

fn member_name(report: &StatusReport, node: NodeId) -> String {
    let member = report.members.iter().find(|member| member.node == node);
    member.map_or_else(|| node.short(), |member| member.name.clone())
}

/// "all agree", "node-3 is the odd one out", "some differ".
fn agreement_summary(report: &StatusReport) -> String {
    let odd = &report.clock.odd;
    let names: Vec<String> = odd.iter().map(|node| member_name(report, *node)).collect();
    let expected = report.members.len() * report.members.len().saturating_sub(1);
    match names.as_slice() {
        [] if report.clock.rows.iter().any(exceeds_tolerance) => {
            "some differ, and no majority shows which is wrong".to_owned()
        }
        [] if report.clock.rows.len() < expected => "not all are compared yet".to_owned(),
        [] => "all agree".to_owned(),
        [one] => format!("{one} is the odd one out"),
        many => format!("{} differ from the others", many.join(", ")),
    }
}

/// Is the pair too far apart for certain?
fn exceeds_tolerance(row: &ClockRow) -> bool {
    row.offset_us.unsigned_abs() > row.tolerance_us.saturating_add(row.error_us)
}

fn write_matrix(page: &mut Page, report: &StatusReport) {
    let rows: BTreeMap<(NodeId, NodeId), &ClockRow> = report
        .clock
        .rows
        .iter()
        .map(|row| ((row.from, row.to), row))
        .collect();
    let names = report.members.iter().map(|m| m.name.chars().count());
    let label = names.max().unwrap_or(0).max(4);
    let room = page.columns().saturating_sub(label + 8);
    let columns = (room / COLUMN_MIN).max(1);
    for measured in report.members.chunks(columns) {
        page.gap();
        let mut headings = vec![("", Align::Left)];
        headings.extend(measured.iter().map(|m| (m.name.as_str(), Align::Right)));
        headings.push(("AGE", Align::Right));
        let mut table = Table::new(&headings);
        for from in &report.members {
            let mut cells = vec![(from.name.clone(), Tint::Plain)];
            cells.extend(measured.iter().map(|to| {
                if from.node == to.node {
                    ("-".to_owned(), Tint::Faint)
                } else {
                    offset_cell(rows.get(&(from.node, to.node)))
                }
            }));
            cells.push((measurement_age(&rows, from, measured), Tint::Faint));
            table.add_row(cells);
        }
        table.write(page);
    }
}

fn offset_cell(row: Option<&&ClockRow>) -> (String, Tint) {
    let Some(row) = row else {
        return ("?".to_owned(), Tint::Odd);
    };
    let tint = match (exceeds_tolerance(row), row.error_us > row.tolerance_us) {
        (true, _) => Tint::Bad,
        (false, true) => Tint::Odd,
        (false, false) => Tint::Plain,
    };
    (words::format_offset(row.offset_us, row.error_us), tint)
}

fn measurement_age(
    rows: &BTreeMap<(NodeId, NodeId), &ClockRow>,
    from: &MemberReport,
    measured: &[MemberReport],
) -> String {
    let own = measured
        .iter()
        .filter_map(|to| rows.get(&(from.node, to.node)));
    own.map(|row| row.age_ms)
        .max()
        .map_or_else(|| "-".to_owned(), words::format_age)
}

fn write_sources(page: &mut Page, report: &StatusReport) {
    use Align::Left;
    let headings = [
        ("NODE", Left),
        ("SOURCE", Left),
        ("VERDICT", Left),
        ("OFFSET", Left),
    ];
    let mut table = Table::new(&headings);
    for member in &report.members {
        let clock = &member.clock;
        let good = clock.verdict == ClockVerdict::Synchronized;
        let tint = if good { Tint::Plain } else { Tint::Odd };
        let source = if clock.source == ClockSource::None {
            "-"
        } else {
            clock.source.label()
        };
        let follows = good || clock.verdict == ClockVerdict::Drifting;
        let offset = clock
            .error_us
            .filter(|_| follows)
            .map(|error| words::format_offset(clock.offset_us, error));
        table.add_row(vec![
            (member.name.clone(), Tint::Plain),
            (source.to_owned(), Tint::Plain),
            (words::verdict_label(clock.verdict).to_owned(), tint),
            (offset.unwrap_or_else(|| "-".to_owned()), Tint::Plain),
        ]);
    }
    table.write(page);
}
