//! Renders the objects that aren't replicated, and so never compared.

use super::{Page, Tint};
use pgaa_core::schema::unreplicated::{Unreplicated, UnreplicatedKind};
use pgaa_core::text::abbreviate_names;
use pgaa_core::verify::{Uncompared, UncomparedReport};

/// Names of one kind that `status` shows, and that `verify` does.
const NAMED: usize = 3;
const QUEUED_BY_VERIFY: usize = 20;

/// Writes what this node has for itself: a line for what may hold data that others miss, and one for all
/// the rest.
pub fn write_local(page: &mut Page, found: &[Unreplicated]) {
    if found.is_empty() {
        return;
    }
    let keyless = |one: &Unreplicated| one.kind == UnreplicatedKind::NoPrimaryKey;
    let remark = if found.iter().any(keyless) {
        "each node has its own; without a key only inserts arrive"
    } else {
        "each node has its own"
    };
    page.heading("NOT REPLICATED", remark);
    let is_named = |kind| {
        matches!(
            kind,
            UnreplicatedKind::ExtensionTable | UnreplicatedKind::Database
        )
    };
    let plain = |one: &&Unreplicated| one.kind.command("").is_none() && !is_named(one.kind);
    for one in found.iter().filter(|one| !plain(one)) {
        page.paragraph("  ", Tint::Plain, &one.in_words(NAMED));
        write_advice(page, one.kind, &one.names);
    }
    let rest: Vec<String> = found
        .iter()
        .filter(plain)
        .map(|one| one.kind.counted(one.count))
        .collect();
    if !rest.is_empty() {
        page.paragraph("  ", Tint::Plain, &rest.join(", "));
    }
}

/// Writes what a comparison has left out; `nodes` are those that were compared.
pub fn write_uncompared(page: &mut Page, report: &UncomparedReport, nodes: &[String]) {
    if !report.found.is_empty() || !report.waiting.is_empty() {
        page.heading("NOT COMPARED", "because it is not replicated");
    }
    for table in &report.waiting {
        let text = format!("{}: {}", table.table, table.reason);
        page.paragraph("  ", Tint::Plain, &text);
    }
    for one in &report.found {
        let count = one.counts.iter().flatten().copied().max().unwrap_or(0);
        let names = abbreviate_names(&one.names, count, QUEUED_BY_VERIFY);
        write_line(page, one.kind, count, &names, &counts_by_node(one, nodes));
        write_advice(page, one.kind, &one.names);
    }
    for text in &report.left_out {
        page.gap();
        page.paragraph("not listed  ", Tint::Odd, text);
    }
}

fn write_line(page: &mut Page, kind: UnreplicatedKind, count: u64, names: &str, counts: &str) {
    let colon = if names.is_empty() { "" } else { ": " };
    let text = format!("{}{counts}{colon}{names}", kind.counted(count));
    page.paragraph("  ", Tint::Plain, &text);
}

fn write_advice(page: &mut Page, kind: UnreplicatedKind, names: &[String]) {
    let first = names.first().map_or("", String::as_str);
    if let Some(command) = kind.command(first) {
        page.paragraph("         -> ", Tint::Plain, &command);
    }
}

/// " (a 0, b 7)", where the nodes have different numbers of them.
fn counts_by_node(one: &Uncompared, nodes: &[String]) -> String {
    if one.counts.windows(2).all(|pair| pair[0] == pair[1]) {
        return String::new();
    }
    let counts = nodes.iter().zip(&one.counts).map(|(name, count)| {
        let count = count.map_or_else(|| "?".to_owned(), |count| count.to_string());
        format!("{name} {count}")
    });
    let counts: Vec<String> = counts.collect();
    format!(" ({})", counts.join(", "))
}
