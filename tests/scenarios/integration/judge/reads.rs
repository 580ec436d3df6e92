//! An application's reads during the faults, and what was wrong in them. Must not write.

use super::journal;
use super::model::order::{Anomaly, Read, Receipt};
use super::tables::Table;
use super::trial::Trial;
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Reads {
    pub count: usize,
    /// The newest read of each node.
    newest: BTreeMap<usize, Read>,
    /// Each anomaly since the last check, with where and when it was first read.
    anomalies: BTreeMap<Anomaly, String>,
}

impl Reads {
    /// Receipts that the node certainly has.
    pub fn receipts(&self, node: usize) -> BTreeSet<Receipt> {
        let read = self.newest.get(&node);
        read.map(|read| read.receipts.clone()).unwrap_or_default()
    }
}

/// Reads all in one statement, and so in one snapshot.
pub fn read(trial: &Trial, node: usize) -> Result<Read> {
    let tables = &trial.tables;
    let mut query = format!(
        "select json_build_object('receipts', array(select id from {}), 'traces', array(select id from {}),
                                  'catalog', {}",
        tables.receipts(),
        tables.traces(),
        trial.catalog.expression()
    );
    if trial.calm {
        let versions =
            Table::ALL.map(|table| format!("select version from {}", tables.name(table)));
        query += &format!(
            ", 'versions', array({}), 'journal', array({})",
            versions.join(" union all "),
            journal::query(&tables.journal())
        );
    }
    Ok(serde_json::from_str(
        &trial.query(node, &format!("{query})"))?.concat(),
    )?)
}

/// Reads once on each running node, and keeps the anomalies for [`check`].
pub fn sample(trial: &mut Trial) -> Result<()> {
    for node in trial.running() {
        let read = read(trial, node)?;
        trial.reads.count += 1;
        if trial.reads.newest.get(&node) == Some(&read) {
            continue;
        }
        let place = trial.place(node);
        for anomaly in trial.commits.anomalies(&read) {
            let first = || format!("{place} reads it, with the catalog {:?}", read.catalog);
            trial.reads.anomalies.entry(anomaly).or_insert_with(first);
        }
        trial.reads.newest.insert(node, read);
    }
    Ok(())
}

/// Fails if a read had an anomaly.
pub fn check(trial: &mut Trial) -> Result<()> {
    let anomalies = std::mem::take(&mut trial.reads.anomalies);
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (anomaly, place) in &anomalies {
        let count = counts.entry(anomaly.kind).or_default();
        *count += 1;
        if *count == 1 {
            print(trial, anomaly, place);
        }
    }
    ensure!(counts.is_empty(), "reads have shown {counts:?}");
    Ok(())
}

fn print(trial: &Trial, anomaly: &Anomaly, place: &str) {
    eprintln!("----- {}: {place}", anomaly.kind);
    for receipt in &anomaly.receipts {
        for commit in trial.commits.0.iter().filter(|one| one.receipt == *receipt) {
            eprintln!(
                "{} us: {} commits receipt {receipt}, keys and versions {:?}, catalog {:?}",
                commit.committed_us,
                trial.node(commit.node).name(),
                commit.versions,
                commit.catalog
            );
        }
    }
}
