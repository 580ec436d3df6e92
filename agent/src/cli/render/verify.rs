//! The outcome of a comparison of all nodes.

use super::{Align, Page, Table, Tint, orphans, structure, unreplicated, words};
use pgaa_core::text::count_noun;
use pgaa_core::verify::{ComparisonReport, ComparisonResult, TableReport};

/// Rows of one table that are shown at most; `-o json` has them all.
const ROWS_SHOWN: usize = 20;

/// Writes the outcome.
pub fn write_report(page: &mut Page, report: &ComparisonReport) {
    // Whatever takes less than a second counts as one.
    let took = words::format_age(report.took_ms.max(1_000));
    let remark = format!("{} compared in {took}", report.nodes.join(", "));
    page.heading("TABLES", &remark);
    let mut tables = Table::new(&[
        ("TABLE", Align::Left),
        ("ROWS", Align::Right),
        ("OUTCOME", Align::Left),
    ]);
    for table in &report.tables {
        let (outcome, tint) = outcome_cell(table);
        tables.add_row(vec![
            (table.table.clone(), Tint::Plain),
            (table.rows.to_string(), Tint::Plain),
            (outcome, tint),
        ]);
    }
    if tables.is_empty() {
        page.line("no table is replicated")
    } else {
        tables.write(page)
    }
    for table in &report.tables {
        write_details(page, report, table);
    }
    if let Some(report) = &report.structure {
        structure::write_report(page, report);
    }
    if let Some(found) = &report.orphans {
        orphans::write_report(page, found, &report.nodes);
    }
    if let Some(uncompared) = &report.uncompared {
        unreplicated::write_uncompared(page, uncompared, &report.nodes);
    }
    for text in &report.left_out {
        page.gap();
        page.paragraph("node not compared  ", Tint::Odd, text);
    }
    if report.resumable {
        page.gap();
        let text = "some tables could not be compared. To resume when the cause is gone:";
        page.paragraph("degraded  ", Tint::Odd, text);
        page.paragraph("       -> ", Tint::Plain, "pgaa-agent verify --resume");
    }
    if let Some(report) = &report.structure {
        structure::write_advice(page, report);
    }
    if let Some(found) = &report.orphans {
        orphans::write_advice(page, found);
    }
    if report.finding() == ComparisonResult::Different {
        let has_resolutions = report.tables.iter().flat_map(|table| &table.different);
        write_advice(
            page,
            has_resolutions
                .into_iter()
                .any(|row| row.resolution.is_some()),
        );
    }
}

fn outcome_cell(table: &TableReport) -> (String, Tint) {
    let differ = table.different.len() as u64 + table.repaired_unlisted;
    match (table.finding(), &table.problem) {
        (_, Some(_)) => ("could not be compared".to_owned(), Tint::Odd),
        (ComparisonResult::Equal, None) if differ > 0 => (
            count_noun(
                differ,
                "row differed and was repaired",
                "rows differed and were repaired",
            ),
            Tint::Good,
        ),
        (ComparisonResult::Equal, None) => ("equal".to_owned(), Tint::Good),
        (ComparisonResult::Open, None) if table.cut_short => {
            ("more rows may differ; stopped early".to_owned(), Tint::Odd)
        }
        (ComparisonResult::Open, None) => {
            let rows = count_noun(table.undecided.len(), "row", "rows");
            (format!("{rows} changed during every comparison"), Tint::Odd)
        }
        (ComparisonResult::Different, None) if table.cut_short => (
            format!("at least {differ} rows differ; stopped early"),
            Tint::Bad,
        ),
        (ComparisonResult::Different, None) => {
            let open = table.different.iter().filter(|row| !row.repaired).count() as u64;
            let text = if open == differ {
                count_noun(differ, "row differs", "rows differ")
            } else {
                format!(
                    "{differ} rows differed, {}",
                    count_noun(open, "still does", "still do")
                )
            };
            (text, Tint::Bad)
        }
    }
}

fn write_details(page: &mut Page, report: &ComparisonReport, table: &TableReport) {
    if let Some(problem) = &table.problem {
        page.gap();
        page.paragraph(&format!("{}  ", table.table), Tint::Odd, problem);
    }
    if table.different.is_empty() {
        return;
    }
    page.heading(
        &table.table,
        "equal letters are equal rows; - where a node has none",
    );
    let nodes = report.nodes.iter().map(|name| (name.as_str(), Align::Left));
    let ruled = table.different.iter().any(|row| row.resolution.is_some());
    let resolution = ruled.then_some(("WINNER", Align::Left));
    let headings: Vec<(&str, Align)> = [("KEY", Align::Left)]
        .into_iter()
        .chain(nodes)
        .chain(resolution)
        .collect();
    let mut rows = Table::new(&headings);
    for row in table.different.iter().take(ROWS_SHOWN) {
        let held = row.held.iter().map(|letter| match letter {
            Some(letter) => (letter.to_string(), Tint::Plain),
            None => ("-".to_owned(), Tint::Bad),
        });
        let key = (row.key.join(", "), Tint::Plain);
        let tint = if row.repaired {
            Tint::Good
        } else {
            Tint::Plain
        };
        let resolution = row.resolution.clone().unwrap_or_default();
        let resolution = ruled.then_some((resolution, tint));
        rows.add_row([key].into_iter().chain(held).chain(resolution).collect());
    }
    rows.write(page);
    let more = table.different.len().saturating_sub(ROWS_SHOWN);
    if more > 0 {
        let text = format!(
            "{more} more; all of them: pgaa-agent verify {} -o json",
            table.table
        );
        page.paragraph("", Tint::Plain, &text);
    }
}

/// Writes the commands that repair the rows, and that preview the repair.
fn write_advice(page: &mut Page, has_resolutions: bool) {
    page.gap();
    let (text, command) = if has_resolutions {
        (
            "the nodes hold different rows. To give all nodes the versions that are right; what was \
             there before is kept in pgaa.repairs:",
            "pgaa-agent verify --repair",
        )
    } else {
        (
            "the nodes hold different rows. Which version is right, and why:",
            "pgaa-agent verify --repair --dry-run",
        )
    };
    page.paragraph("critical  ", Tint::Bad, text);
    page.paragraph("       -> ", Tint::Plain, command);
}
