//! Prints how the structures of the nodes' databases differ.

use super::{Align, Page, Table, Tint};
use pgaa_core::verify::{DifferentObject, StructureReport};

/// The maximum number of shown objects; `-o json` has them all.
const OBJECTS_SHOWN: usize = 20;

/// Lines of a definition that are shown at most.
const LINES_SHOWN: usize = 12;

/// Writes what differs, if anything does.
pub fn write_report(page: &mut Page, report: &StructureReport) {
    if !report.different.is_empty() {
        page.heading(
            "STRUCTURE",
            "equal letters are equal definitions; - where a node has none",
        );
        write_letters(page, report);
        for object in report.different.iter().take(OBJECTS_SHOWN) {
            write_definitions(page, object);
        }
        let shown = report.different.len().min(OBJECTS_SHOWN);
        let more = report.different.len() - shown + report.more;
        if more > 0 {
            page.gap();
            let text = format!("{more} more; with their definitions: pgaa-agent verify -o json");
            page.paragraph("", Tint::Plain, &text);
        }
    }
    for text in &report.left_out {
        page.gap();
        page.paragraph("structure not compared  ", Tint::Odd, text);
    }
}

fn write_letters(page: &mut Page, report: &StructureReport) {
    let nodes = report.nodes.iter().map(|name| (name.as_str(), Align::Left));
    let headings: Vec<(&str, Align)> = [("WHAT", Align::Left)].into_iter().chain(nodes).collect();
    let mut table = Table::new(&headings);
    for object in report.different.iter().take(OBJECTS_SHOWN) {
        let held = object.held.iter().map(|letter| match letter {
            Some(letter) => (letter.to_string(), Tint::Plain),
            None => ("-".to_owned(), Tint::Bad),
        });
        let name = (format!("{} {}", object.kind, object.name), Tint::Plain);
        table.add_row([name].into_iter().chain(held).collect());
    }
    table.write(page);
}

fn write_definitions(page: &mut Page, object: &DifferentObject) {
    page.gap();
    page.paragraph("", Tint::Plain, &format!("{} {}", object.kind, object.name));
    for (letter, definition) in ('A'..='Z').zip(&object.definitions) {
        let mut label = format!("  {letter}  ");
        for line in definition.lines().take(LINES_SHOWN) {
            page.paragraph(&label, Tint::Plain, line);
            label = "     ".to_owned();
        }
        if definition.lines().count() > LINES_SHOWN {
            page.paragraph(&label, Tint::Plain, "...");
        }
    }
}

/// Writes how to make the schemas equal again.
pub fn write_advice(page: &mut Page, report: &StructureReport) {
    if report.different.is_empty() {
        return;
    }
    page.gap();
    let text = "the schemas of the nodes differ. A change may not have arrived yet. If someone changed only \
                one node, make the same change on the others as a superuser, after SET \
                pgaa.replicate_schema = off. Then compare again:";
    page.paragraph("degraded  ", Tint::Odd, text);
    page.paragraph("       -> ", Tint::Plain, "pgaa-agent verify");
}
