//! The row locks of one node: its peers, its waits, and the tables with the most lock requests.

use super::{Align, Page, Table, Tint, words};
use pgaa_core::replication::locks::{LockBlocker, LockWait, LocksReport};

/// The maximum number of tables that are shown.
const TABLES_MAX: usize = 10;

const ADVICE: &str = "Each request costs a round trip. To save it, let one site write each row, and begin unique keys with a column whose values each belong to one site. For a counter, comment its \
    column with @merge(add). If the later of two updates may win, comment the table with @row_locks(off).";

/// Writes the peers, waits and tables of the report.
pub fn write_report(page: &mut Page, locks: Option<&LocksReport>) {
    let Some(locks) = locks else {
        let text = "This server takes no row locks across nodes. The mesh has one writer, pgaa.row_locks is off, or the server needs a restart.";
        return page.paragraph("", Tint::Plain, text);
    };
    page.heading("PEERS", "locks hold with those that are present");
    write_rows(
        page,
        &[("NODE", Align::Left), ("STATE", Align::Left)],
        locks
            .peers
            .iter()
            .map(|it| vec![it.node.clone(), it.state.replace('_', " ")]),
    );
    page.heading("WAITS", &format!("{} on this node", locks.waiting));
    let wait = |it: &LockWait| {
        vec![
            it.pid.to_string(),
            it.kind.clone(),
            format_table(&it.schema, &it.table),
            format_wait(it.wait_ms),
            describe_wait(it),
        ]
    };
    let headings = [
        ("PID", Align::Right),
        ("LOCK", Align::Left),
        ("TABLE", Align::Left),
        ("WAITED", Align::Right),
        ("FOR", Align::Left),
    ];
    write_rows(page, &headings, locks.waits.iter().map(wait));
    page.heading(
        "TABLES",
        &format!("{} requests to other nodes", locks.requests),
    );
    let tables = locks.tables.iter().take(TABLES_MAX);
    let tables = tables.map(|it| {
        vec![
            it.kind.clone(),
            format_table(&it.schema, &it.table),
            it.requests.to_string(),
            format_wait(it.wait_ms),
            it.deadlocks.to_string(),
        ]
    });
    write_rows(
        page,
        &[
            ("LOCK", Align::Left),
            ("TABLE", Align::Left),
            ("REQUESTS", Align::Right),
            ("WAITED", Align::Right),
            ("DEADLOCKS", Align::Right),
        ],
        tables,
    );
    if !locks.tables.is_empty() {
        page.gap();
        page.paragraph("", Tint::Plain, ADVICE);
    }
}

fn format_table(schema: &str, table: &str) -> String {
    if table.is_empty() {
        String::new()
    } else {
        format!("{schema}.{table}")
    }
}

fn format_wait(ms: u64) -> String {
    words::format_lag(ms.cast_signed())
}

fn write_rows(
    page: &mut Page,
    headings: &[(&str, Align)],
    rows: impl Iterator<Item = Vec<String>>,
) {
    let mut table = Table::new(headings);
    rows.for_each(|row| table.add_row(row.into_iter().map(|cell| (cell, Tint::Plain)).collect()));
    if !table.is_empty() {
        table.write(page);
    }
}

fn describe_wait(wait: &LockWait) -> String {
    let blocker = |it: &LockBlocker| match it.pid {
        0 => format!("replication to {}", it.node),
        -1 => format!("a prepared transaction on {}", it.node),
        pid => format!("process {pid} on {}", it.node),
    };
    match &wait.granter {
        _ if !wait.blockers.is_empty() => wait
            .blockers
            .iter()
            .map(blocker)
            .collect::<Vec<_>>()
            .join(", "),
        Some(granter) => format!("an answer of {granter}"),
        None => "replication to this node".to_owned(),
    }
}
