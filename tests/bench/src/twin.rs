//! One application on a primary with a standby and on a mesh with one writer: `TWIN_MB` of data, for `TWIN_MINUTES`.
//! With `TWIN_COPIES`, the writer is elected, and its commits wait for so many copies.

use crate::{NEVER, number_or, seconds_of};
use anyhow::{Result, ensure};
use pgaa_harness::node::Node;
use pgaa_harness::twin::{self, Figures, NAMES, Peaks, TableFigures, Workload};
use std::time::Duration;

const DAY_MINUTES: u32 = 5;

/// Of each of the three clients.
const CALLS_PER_SECOND: u32 = 15;

const MB: f64 = 1024.0 * 1024.0;

type TableFigure = fn(&TableFigures) -> f64;

const TABLE_FIGURES: [(&str, TableFigure); 6] = [
    ("table, MB", |it| it.table_bytes / MB),
    ("indexes, MB", |it| it.index_bytes / MB),
    ("dead rows", |it| it.dead_rows),
    ("changes counted", |it| it.changes),
    ("autovacuums", |it| it.autovacuums),
    ("columns with statistics", |it| it.statistics),
];

pub fn compare() -> Result<()> {
    let workload = Workload {
        batches: number_or("TWIN_MB", 2100)?.div_ceil(10).max(1),
        days: number_or("TWIN_MINUTES", 30)?.div_ceil(DAY_MINUTES),
        day: Duration::from_mins(DAY_MINUTES.into()),
        calls: DAY_MINUTES * 60 * CALLS_PER_SECOND,
    };
    let copies: u32 = number_or("TWIN_COPIES", 0)?;
    twin::play(None, |twin| {
        let writer = twin.mesh()[0];
        if copies > 0 {
            twin.cluster
                .eventually(NEVER, "the writer is elected", |_| elect(writer, copies))?;
        }
        let first_term = home_term(writer)?;
        println!(
            "{workload:?}: loaded in {:.0} s",
            seconds_of(|| twin.load(workload))?
        );
        let before = twin.figures()?;
        let peaks = twin.run(workload)?;
        println!("elections: {}", home_term(writer)? - first_term);
        let after = twin.figures()?;
        println!(
            "{:<40}{}  mesh / control",
            "",
            NAMES.map(|name| format!("{name:>12}")).concat()
        );
        report_tables(&after);
        report_servers(&before, &after, &peaks);
        report_plans(&after);
        for node in twin.mesh() {
            let codes: Vec<_> = node
                .status()?
                .findings
                .into_iter()
                .map(|it| it.code)
                .collect();
            println!("findings on {}: {codes:?}", node.name());
        }
        twin.ensure_same_rows()?;
        println!("All servers have the primary's rows.");
        Ok(())
    })
}

fn elect(writer: &Node, copies: u32) -> Result<()> {
    let copies = format!("durability.copies={copies}");
    let commands: [&[&str]; 2] = [
        &["config", "set", "writes.mode=home", &copies],
        &["home", "move", writer.name()],
    ];
    for command in commands {
        let output = writer.ask_within(600, command)?;
        ensure!(output.status.success(), "{output:?}");
    }
    Ok(())
}

fn home_term(node: &Node) -> Result<u64> {
    Ok(node
        .sql("select coalesce(max(term), 0) from pgaa.home_term")?
        .parse()?)
}

fn report_tables(all: &[Figures]) {
    for (what, figure) in TABLE_FIGURES {
        for table in all[2].tables.keys() {
            report(&format!("{table}: {what}"), |at| {
                all[at].tables.get(table).map_or(0.0, figure)
            });
        }
    }
}

fn report_servers(before: &[Figures], after: &[Figures], peaks: &[Peaks]) {
    report("WAL of the load, MB", |at| before[at].wal_bytes / MB);
    report("WAL, MB", |at| {
        (after[at].wal_bytes - before[at].wal_bytes) / MB
    });
    report("transaction IDs", |at| {
        after[at].transaction_ids - before[at].transaction_ids
    });
    report("log, kB", |at| {
        (after[at].log_bytes - before[at].log_bytes) / 1024.0
    });
    report("peak private memory, MB", |at| peaks[at].memory_bytes / MB);
    report("longest pause, s", |at| peaks[at].pause_s);
    report("longest lag, s", |at| peaks[at].lag_s);
}

fn report_plans(all: &[Figures]) {
    let differing = |at: usize| {
        all[at]
            .plans
            .iter()
            .filter(|(query, plan)| all[0].plans[*query] != **plan)
    };
    report("plans that are the primary's", |at| {
        (all[at].plans.len() - differing(at).count()) as f64
    });
    for (at, name) in NAMES.iter().enumerate() {
        for (query, plan) in differing(at) {
            println!(
                "{query}\n-- primary\n{}\n-- {name}\n{plan}",
                all[0].plans[query]
            );
        }
    }
}

/// One figure of each server, and the ratio of the two systems' highest.
fn report(what: &str, of_server: impl Fn(usize) -> f64) {
    let values: [f64; NAMES.len()] = std::array::from_fn(of_server);
    let highest = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
    let ratio = match highest(&values[2..]) / highest(&values[..2]) {
        ratio if !ratio.is_finite() => "-".to_owned(),
        ratio if ratio > 2.0 => format!("{ratio:.2} !"),
        ratio => format!("{ratio:.2}"),
    };
    println!(
        "{what:<40}{}  {ratio}",
        values.map(|it| format!("{it:>12.1}")).concat()
    );
}
