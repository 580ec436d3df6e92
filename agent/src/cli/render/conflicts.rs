//! The conflicts that a node has detected.

use super::{Align, Page, Table, Tint, words};
use pgaa_core::conflicts::report::{
    ConflictCounts, ConflictReport, ConflictsReport, HotSpot, ShownConflict,
};

/// Tables, keys and pairs that are shown at most.
const HOT_SHOWN: usize = 5;

/// Writes the answer.
pub fn write_report(page: &mut Page, report: &ConflictReport) {
    let since = words::age_of(report.since, report.at);
    let remark = format!(
        "on {} in the last {since}; each node records conflicts in the changes it receives",
        report.node
    );
    page.heading("CONFLICTS", &remark);
    page.paragraph("  ", Tint::Plain, &describe_counts(&report.counts));
    if let Some(off) = &report.off {
        page.paragraph("  not read: ", Tint::Bad, off);
    }
    write_hot_spots(page, "TABLES", &report.tables);
    write_hot_spots(page, "KEYS", &report.keys);
    write_hot_spots(page, "PAIRS", &report.pairs);
    write_newest(page, &report.conflicts);
    for advice in &report.advice {
        page.gap();
        page.paragraph("  -> ", Tint::Plain, advice);
    }
}

fn describe_counts(counts: &ConflictCounts) -> String {
    let mut text = format!(
        "conflicts: {}; routine updates of other nodes' rows: {}",
        counts.conflicts, counts.ordinary
    );
    if counts.unsure > 0 {
        text += &format!("; unknown: {}", counts.unsure);
    }
    if counts.untrusted_clock > 0 {
        text += &format!(
            "; decided by an untrusted clock: {}",
            counts.untrusted_clock
        );
    }
    text
}

fn write_hot_spots(page: &mut Page, what: &str, list: &[HotSpot]) {
    if list.is_empty() {
        return;
    }
    page.heading(what, "with the most conflicts");
    let mut table = Table::new(&[("CONFLICTS", Align::Right), ("", Align::Left)]);
    for hot in list.iter().take(HOT_SHOWN) {
        table.add_row(vec![
            (hot.conflicts.to_string(), Tint::Plain),
            (hot.name.clone(), Tint::Plain),
        ]);
    }
    table.write(page);
}

fn write_newest(page: &mut Page, conflicts: &[ShownConflict]) {
    if conflicts.is_empty() {
        return;
    }
    page.heading(
        "NEWEST",
        "-o json and pgaa.conflict_history have the rows and other details",
    );
    let mut table = Table::new(&[
        ("TIME", Align::Left),
        ("TABLE", Align::Left),
        ("KEY", Align::Left),
        ("WHAT", Align::Left),
        ("FROM", Align::Left),
        ("AGAINST", Align::Left),
        ("OUTCOME", Align::Left),
    ]);
    for shown in conflicts {
        let outcome = match (shown.clock_trusted, shown.concurrent) {
            (false, _) => format!("{}, by an untrusted clock", shown.conflict_resolution),
            (true, Some(false)) => format!("{}, out of order", shown.conflict_resolution),
            (true, _) => shown.conflict_resolution.clone(),
        };
        let tint = if shown.clock_trusted {
            Tint::Plain
        } else {
            Tint::Odd
        };
        let table_name = format!("{}.{}", shown.object_schema, shown.object_name);
        let cells = [
            words::format_time(shown.local_conflict_time, &page.zone),
            table_name,
            shown.object_key.clone().unwrap_or_else(|| "?".to_owned()),
            shown.conflict_type.clone(),
            shown.remote_node.clone(),
            shown
                .local_tuple_origin
                .clone()
                .unwrap_or_else(|| "-".to_owned()),
        ];
        let mut row: Vec<_> = cells.into_iter().map(|cell| (cell, Tint::Plain)).collect();
        row.push((outcome, tint));
        table.add_row(row);
    }
    table.write(page);
}

/// Writes what the status says of them: nothing where there was nothing.
pub fn write_brief(page: &mut Page, report: &ConflictsReport) {
    if report.day.lines == 0 {
        return;
    }
    let remark = format!(
        "{} in the last hour, {} in the last day",
        report.hour.conflicts, report.day.conflicts
    );
    page.heading("CONFLICTS", &remark);
    page.paragraph(
        "  in the last day, ",
        Tint::Plain,
        &describe_counts(&report.day),
    );
    if report.day.conflicts > 0 {
        page.paragraph("  -> ", Tint::Plain, "pgaa-agent conflict list");
    }
}
