//! Rows that refer to nothing.

use super::{Align, Page, Table, Tint};
use pgaa_core::verify::{OrphanRows, OrphansReport};

/// Keys of one foreign key that are shown at most; `-o json` has some more.
const KEYS_SHOWN: usize = 5;

/// Writes the orphans, if any. `nodes` are those that were searched.
pub fn write_report(page: &mut Page, report: &OrphansReport, nodes: &[String]) {
    if !report.found.is_empty() {
        page.heading(
            "ORPHANS",
            "rows that violate a foreign key: how many on each node, and some keys",
        );
        let names = nodes.iter().map(|name| (name.as_str(), Align::Right));
        let headings: Vec<(&str, Align)> = [
            ("TABLE", Align::Left),
            ("FOREIGN KEY", Align::Left),
            ("REFERS TO", Align::Left),
        ]
        .into_iter()
        .chain(names)
        .chain([("KEYS", Align::Left)])
        .collect();
        let mut table = Table::new(&headings);
        for one in &report.found {
            table.add_row(row_cells(one));
        }
        table.write(page);
    }
    for text in &report.left_out {
        page.gap();
        page.paragraph("foreign keys not checked  ", Tint::Odd, text);
    }
}

fn row_cells(one: &OrphanRows) -> Vec<(String, Tint)> {
    let names = [&one.table, &one.constraint, &one.parent];
    let names = names.into_iter().map(|name| (name.clone(), Tint::Plain));
    let most = one.rows.iter().max().filter(|_| one.more);
    let counts = one.rows.iter().map(|rows| match rows {
        0 => ("0".to_owned(), Tint::Plain),
        rows if Some(rows) == most => (format!("{rows}+"), Tint::Odd),
        rows => (rows.to_string(), Tint::Odd),
    });
    let mut keys: Vec<String> = one.keys.iter().map(|key| key.join(", ")).collect();
    if keys.len() > KEYS_SHOWN {
        keys.truncate(KEYS_SHOWN);
        keys.push("...".to_owned());
    }
    names
        .chain(counts)
        .chain([(keys.join("; "), Tint::Plain)])
        .collect()
}

/// Writes the remedies.
pub fn write_advice(page: &mut Page, report: &OrphansReport) {
    if report.found.is_empty() {
        return;
    }
    page.gap();
    let text = "rows violate a foreign key, which replication doesn't check. On one node, delete them or insert the rows that \
     they reference; then verify again:";
    page.paragraph("degraded  ", Tint::Odd, text);
    page.paragraph("       -> ", Tint::Plain, "pgaa-agent verify");
}
