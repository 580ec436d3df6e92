//! Compares the nodes' rows, records and status with the model, and reports the violations.
//!
//! Must not ask the agents to compare or repair anything before the verdict.

use super::journal::{self, Counts};
use super::merges::Cells;
use super::model::order::Read;
use super::model::{Key, Row};
use super::reads;
use super::records::{self, Record};
use super::tables::{ROW_JSON, Table};
use super::trial::{Trial, poll};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_core::finding::Health;
use pgaa_core::status::StatusReport;
use std::collections::{BTreeMap, BTreeSet};

/// So many keys are printed in full for each kind of violation.
const EXAMPLES_MAX: usize = 4;

/// The kinds of violation, each with the keys that show it.
type Violations = BTreeMap<&'static str, BTreeSet<Key>>;

struct NodeSnapshot {
    name: String,
    rows: BTreeMap<Key, Row>,
    journal: Counts,
    read: Read,
    merged: Cells,
    reports_journal: bool,
    healthy: bool,
    quiet: bool,
}

struct MeshSnapshot {
    nodes: Vec<NodeSnapshot>,
    records: Vec<Record>,
}

/// Waits until the running nodes are quiet and right at the same time.
pub fn await_verdict(trial: &Trial) -> Result<()> {
    let within = match std::env::var("JUDGE_SETTLE_SECONDS") {
        Ok(text) => seconds(text.parse()?),
        Err(_) => RECOVERY_MAX,
    };
    let settled = poll(within, || {
        // The cheapest check comes first.
        for node in trial.running() {
            ensure!(trial.node(node).status()?.rows.waiting == 0);
        }
        ensure!(MeshSnapshot::read(trial)?.violations(trial).is_empty());
        Ok(())
    });
    settled.or_else(|_| MeshSnapshot::read(trial)?.report(trial))
}

/// If the table without a key differs, an operator's choice must give all nodes the chosen rows.
pub fn decide_journal(trial: &Trial) -> Result<()> {
    let (chosen, table) = (read_journal(trial, 1)?, trial.tables.journal());
    poll(RECOVERY_MAX, || {
        let journals = trial
            .running()
            .into_iter()
            .map(|node| read_journal(trial, node));
        let journals: Vec<Counts> = journals.collect::<Result<_>>()?;
        if journals.iter().any(|rows| *rows != chosen) {
            let output = trial.node(0).ask(&[
                "verify",
                "--repair",
                "--from",
                trial.node(1).name(),
                &table,
            ])?;
            anyhow::bail!("{table} is not repaired: {output:?}");
        }
        Ok(())
    })
}

fn read_journal(trial: &Trial, node: usize) -> Result<Counts> {
    let rows = trial.query(node, &journal::query(&trial.tables.journal()))?;
    let changes = rows.iter().map(|text| serde_json::from_str(text));
    Ok(journal::count(&changes.collect::<Result<Vec<_>, _>>()?))
}

/// Status has to return to "ok". Otherwise a permanent warning would satisfy the other checks.
pub fn accept_incidents(trial: &Trial) -> Result<()> {
    poll(RECOVERY_MAX, || {
        for node in trial.cluster.nodes() {
            let status = node.status()?;
            if !is_healthy(&status) {
                // Older releases lack the command, so only its effect is checked.
                trial.node(0).ask(&["conflict", "accept", "--all"])?;
                anyhow::bail!("{} is not ok: {:?}", node.name(), status.findings);
            }
        }
        Ok(())
    })
}

/// Ignores the clock: test nodes have no time source, so they always warn of it.
fn is_healthy(status: &StatusReport) -> bool {
    let mut findings = status.findings.iter();
    findings.all(|one| one.severity == Health::Ok || one.code == "clock")
}

impl NodeSnapshot {
    fn read(trial: &Trial, node: usize) -> Result<NodeSnapshot> {
        let status = trial.node(node).status()?;
        let mut rows = BTreeMap::new();
        for table in Table::ALL {
            let name = trial.tables.name(table);
            for text in trial.query(node, &format!("select {ROW_JSON} from {name} as t"))? {
                let row: Row = serde_json::from_str(&text)?;
                ensure!(
                    Table::of(row.key) == table,
                    "{name} has a row of another table: {row:?}"
                );
                rows.insert(row.key, row);
            }
        }
        Ok(NodeSnapshot {
            name: trial.node(node).name().to_owned(),
            rows,
            journal: read_journal(trial, node)?,
            read: reads::read(trial, node)?,
            merged: serde_json::from_str(&trial.query(node, &trial.merges.query())?.concat())?,
            reports_journal: status.rows.diverged.contains(&trial.tables.journal()),
            healthy: is_healthy(&status),
            quiet: status.rows.waiting == 0,
        })
    }
}

impl MeshSnapshot {
    fn read(trial: &Trial) -> Result<MeshSnapshot> {
        let nodes = trial
            .running()
            .into_iter()
            .map(|node| NodeSnapshot::read(trial, node));
        Ok(MeshSnapshot {
            nodes: nodes.collect::<Result<_>>()?,
            records: records::read(trial)?,
        })
    }

    fn violations(&self, trial: &Trial) -> Violations {
        let mut found = Violations::new();
        self.check_rows(trial, &mut found);
        // A dead node's records can't be read, and status warns of it anyway.
        if self.nodes.len() == trial.size() {
            self.check_records(trial, &mut found);
            self.check_conflicts(trial, &mut found);
            self.check_status(&mut found);
        }
        self.check_transactions(trial, &mut found);
        self.check_journal(trial, &mut found);
        if self.wrong_merges(trial).next().is_some() {
            found.entry("a merged value is wrong").or_default();
        }
        if self.needless_records(trial).next().is_some() {
            found
                .entry("conflict, repair or incident in a calm seed")
                .or_default();
        }
        if self.nodes.iter().any(|node| !node.quiet) {
            found.entry("rows are still queued").or_default();
        }
        found
    }

    fn check_rows(&self, trial: &Trial, found: &mut Violations) {
        let collisions: Vec<_> = self.records.iter().filter_map(Record::collision).collect();
        let mut keys: BTreeSet<Key> = trial.history.writes.iter().map(|write| write.key).collect();
        keys.extend(self.nodes.iter().flat_map(|node| node.rows.keys()));
        for key in keys {
            for row in self.nodes.iter().map(|node| node.rows.get(&key)) {
                if let Some(flaw) = trial.history.flaw(key, row, &collisions) {
                    found.entry(flaw).or_default().insert(key);
                }
                if row != self.nodes[0].rows.get(&key) {
                    found.entry("nodes differ").or_default().insert(key);
                }
            }
        }
    }

    fn check_records(&self, trial: &Trial, found: &mut Violations) {
        for write in trial.history.losers() {
            let destroyed =
                |(node, last_us): (usize, i64)| write.node == node && write.committed_us <= last_us;
            let recorded = self.records.iter().any(|record| record.documents(write));
            if !recorded && !trial.destroyed.is_some_and(destroyed) {
                found
                    .entry("loser without record")
                    .or_default()
                    .insert(write.key);
            }
        }
        for (key, account) in self.orphans() {
            let mut incidents = self.records.iter().filter(|one| one.is_incident("orphan"));
            if !incidents.any(|one| one.names(key) || one.names(account)) {
                found
                    .entry("orphan without incident")
                    .or_default()
                    .extend([key, account]);
            }
        }
    }

    /// A write that was concurrent with nothing must not be recorded as a conflict.
    fn check_conflicts(&self, trial: &Trial, found: &mut Violations) {
        let keys: BTreeSet<Key> = trial.history.writes.iter().map(|write| write.key).collect();
        for key in keys {
            if self.records.iter().any(|one| one.refuses(key)) {
                continue;
            }
            for commit in trial.commits.undisputed(key) {
                if self.records.iter().any(|one| one.accuses(commit, key)) {
                    found
                        .entry("conflict without concurrency")
                        .or_default()
                        .insert(key);
                }
            }
        }
    }

    /// A calm seed may queue rows for comparison, and must record nothing else.
    fn needless_records(&self, trial: &Trial) -> impl Iterator<Item = &Record> {
        let calm = trial.calm;
        self.records
            .iter()
            .filter(move |one| calm && one.source != "suspects")
    }

    /// Every node has every transaction, whole and once.
    fn check_transactions(&self, trial: &Trial, found: &mut Violations) {
        for NodeSnapshot { read, .. } in &self.nodes {
            if trial
                .commits
                .sent()
                .any(|one| !read.receipts.contains(&one.receipt))
            {
                found.entry("a transaction is missing").or_default();
            }
            for anomaly in trial.commits.anomalies(read) {
                found.entry(anomaly.kind).or_default();
            }
        }
    }

    fn check_journal(&self, trial: &Trial, found: &mut Violations) {
        let expected = journal::count(trial.commits.sent().flat_map(|one| &one.journal));
        let differs = self.nodes.len() == trial.size()
            && self
                .nodes
                .iter()
                .any(|node| node.journal != self.nodes[0].journal);
        for node in &self.nodes {
            if differs && (node.healthy || !node.reports_journal) {
                found.entry("the journal differs unreported").or_default();
            }
            if !journal::wrong_entries(&expected, &node.journal).is_empty() {
                found.entry("the journal has wrong rows").or_default();
            }
        }
    }

    fn wrong_merges(&self, trial: &Trial) -> impl Iterator<Item = String> {
        let expected = trial.merges.expected(trial.commits.sent());
        self.nodes.iter().flat_map(move |node| {
            let cells: BTreeSet<&String> = expected.keys().chain(node.merged.keys()).collect();
            let pairs = cells
                .into_iter()
                .map(|cell| (cell, node.merged.get(cell), expected.get(cell)));
            let wrong = pairs.filter(|(_, found, right)| found != right);
            wrong
                .map(|(cell, found, right)| {
                    format!("{cell} is {found:?} on {}, not {right:?}", node.name)
                })
                .collect::<Vec<_>>()
        })
    }

    fn check_status(&self, found: &mut Violations) {
        let broken = self
            .nodes
            .iter()
            .any(|node| node.rows != self.nodes[0].rows)
            || self.orphans().next().is_some()
            || self
                .records
                .iter()
                .any(|one| one.is_incident("removed") || one.is_incident("split"));
        if broken && self.nodes.iter().any(|node| node.healthy) {
            found.entry("status is wrongly ok").or_default();
        }
    }

    /// The rows that refer to nothing, each with the missing key.
    fn orphans(&self) -> impl Iterator<Item = (Key, Key)> {
        let rows = &self.nodes[0].rows;
        let references = rows
            .values()
            .filter_map(|row| Some((row.key, row.account?)));
        references.filter(move |(_, account)| !rows.contains_key(account))
    }

    /// Prints the violations, and fails with a summary if there are any.
    fn report(&self, trial: &Trial) -> Result<()> {
        for record in self.needless_records(trial).take(EXAMPLES_MAX) {
            eprintln!(
                "----- {} pgaa.{}: {}",
                record.node, record.source, record.columns
            );
        }
        self.wrong_merges(trial)
            .for_each(|wrong| eprintln!("----- {wrong}"));
        let mut summary = Vec::new();
        for (kind, keys) in self.violations(trial) {
            for &key in keys.iter().take(EXAMPLES_MAX) {
                eprintln!(
                    "----- {kind}: key {key} of {}",
                    trial.tables.name(Table::of(key))
                );
                self.print_key(trial, key);
            }
            summary.push(match keys.len() {
                0 => kind.to_owned(),
                count => format!("{kind} ({count})"),
            });
        }
        ensure!(
            summary.is_empty(),
            "with {} nodes up: {}",
            self.nodes.len(),
            summary.join(", ")
        );
        Ok(())
    }

    fn print_key(&self, trial: &Trial, key: Key) {
        for write in trial.history.of(key) {
            let lost = trial
                .history
                .losers()
                .any(|loser| loser.version == write.version);
            let remark = match (lost, self.records.iter().any(|one| one.documents(write))) {
                (false, _) => "",
                (true, true) => " (lost)",
                (true, false) => " (lost, NOT RECORDED)",
            };
            let author = trial.node(write.node).name();
            eprintln!(
                "{} us: {author} commits version {} over {:?}{remark}: {:?}",
                write.committed_us, write.version, write.replaced, write.row
            );
        }
        for node in &self.nodes {
            eprintln!("{} has {:?}", node.name, node.rows.get(&key));
        }
        for record in self.records.iter().filter(|record| record.names(key)) {
            eprintln!("{} pgaa.{}: {}", record.node, record.source, record.columns);
        }
    }
}
