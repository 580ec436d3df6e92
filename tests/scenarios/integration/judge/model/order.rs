//! What one snapshot may show, given what the author of each transaction had seen.
//!
//! Must not do I/O, and must not share code with the agent.

use super::{Key, Version, Write};
use crate::judge::journal::{self, Change};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The number of a transaction. It inserts this number into the table of receipts.
pub type Receipt = u32;

/// What two concurrent transactions can collide on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// A row that is written, or referred to.
    Row(Key),
    /// A unique value that rows compete for.
    Mail(usize),
    /// An entry of the table without a key.
    Entry(Version),
}

/// An acknowledged transaction.
#[derive(Debug, Clone, Default)]
pub struct Commit {
    pub receipt: Receipt,
    pub node: usize,
    pub committed_us: i64,
    /// The receipts that its author had when it began.
    pub saw: BTreeSet<Receipt>,
    /// It has also inserted its number into the table of traces, which has no key.
    pub traced: bool,
    /// Its author has died before sending it.
    pub unsent: bool,
    pub claims: Vec<Claim>,
    /// The version that it has left under each key; `None` for a delete.
    pub versions: Vec<(Key, Option<Version>)>,
    pub journal: Vec<Change>,
    /// The text of the catalog after it, if it has changed that.
    pub catalog: Option<String>,
}

/// What one statement has read on one node.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Read {
    pub receipts: BTreeSet<Receipt>,
    pub traces: Vec<Receipt>,
    pub catalog: String,
    /// The versions of all rows. Only in calm seeds do the receipts determine them.
    pub versions: Option<BTreeSet<Version>>,
    /// All rows of the table without a key, likewise.
    pub journal: Option<Vec<Change>>,
}

/// Something that no read may show.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Anomaly {
    pub kind: &'static str,
    pub receipts: Vec<Receipt>,
}

fn anomaly(kind: &'static str, receipts: &[Receipt]) -> Anomaly {
    Anomaly {
        kind,
        receipts: receipts.to_vec(),
    }
}

/// All acknowledged transactions, in the order in which they ran.
#[derive(Default)]
pub struct Commits(pub Vec<Commit>);

impl Commits {
    /// Does a node with these receipts have every transaction with this claim?
    pub fn is_settled(&self, claim: Claim, receipts: &BTreeSet<Receipt>) -> bool {
        let mut claiming = self.0.iter().filter(|one| one.claims.contains(&claim));
        claiming.all(|one| receipts.contains(&one.receipt))
    }

    pub fn anomalies(&self, read: &Read) -> Vec<Anomaly> {
        let (shown, absent): (Vec<_>, Vec<_>) = self
            .0
            .iter()
            .partition(|one| read.receipts.contains(&one.receipt));
        let mut found = self.incomplete(read);
        for cause in absent {
            let effects = shown.iter().filter(|one| one.saw.contains(&cause.receipt));
            found.extend(effects.map(|effect| {
                anomaly("effect without its cause", &[effect.receipt, cause.receipt])
            }));
        }
        let catalog = shown.iter().rev().find_map(|one| one.catalog.as_deref());
        if catalog.unwrap_or_default() != read.catalog {
            let steps = self.0.iter().filter(|one| one.catalog.is_some());
            let steps: Vec<_> = steps.map(|one| one.receipt).collect();
            found.push(anomaly("wrong rows after migration or TRUNCATE", &steps));
        }
        found.extend(wrong_rows(&shown, read));
        found
    }

    fn incomplete(&self, read: &Read) -> Vec<Anomaly> {
        let mut traces: BTreeMap<Receipt, usize> = BTreeMap::new();
        for trace in &read.traces {
            *traces.entry(*trace).or_default() += 1;
        }
        let mut found = Vec::new();
        for Commit { receipt, .. } in self.0.iter().filter(|one| one.traced) {
            match traces.get(receipt) {
                Some(2..) => found.push(anomaly("transaction applied twice", &[])),
                trace if trace.is_some() != read.receipts.contains(receipt) => {
                    found.push(anomaly("part of a transaction", &[*receipt]));
                }
                _ => {}
            }
        }
        found
    }

    /// The transactions that have written this key before any two of them were concurrent, or one of them had taken a unique
    /// value concurrently with another transaction.
    pub fn undisputed(&self, key: Key) -> Vec<&Commit> {
        let writers: Vec<_> = self.writers(key).collect();
        let is_seen_by_all_later = |(place, one): &(usize, &&Commit)| {
            let mut later = writers[place + 1..].iter();
            later.all(|other| other.saw.contains(&one.receipt)) && !self.has_conflicting_row(one)
        };
        let prefix = writers.iter().enumerate().take_while(is_seen_by_all_later);
        prefix.map(|(_, one)| *one).collect()
    }

    fn has_conflicting_row(&self, commit: &Commit) -> bool {
        let is_concurrent = |other: &&Commit| {
            other.receipt != commit.receipt
                && !other.saw.contains(&commit.receipt)
                && !commit.saw.contains(&other.receipt)
        };
        let concurrent = self.0.iter().filter(is_concurrent);
        let mut claims = concurrent.flat_map(|other| &other.claims);
        claims.any(|claim| matches!(claim, Claim::Mail(_)) && commit.claims.contains(claim))
    }

    pub fn writers(&self, key: Key) -> impl Iterator<Item = &Commit> {
        let writes = move |one: &&Commit| one.versions.iter().any(|(other, _)| *other == key);
        self.0.iter().filter(writes)
    }

    /// The transactions that every running node must get.
    pub fn sent(&self) -> impl Iterator<Item = &Commit> {
        self.0.iter().filter(|one| !one.unsent)
    }
}

/// The value of [`Commit::versions`].
pub fn versions(writes: &[Write]) -> Vec<(Key, Option<Version>)> {
    let version = |write: &Write| (write.key, write.row.as_ref().map(|row| row.version));
    writes.iter().map(version).collect()
}

/// Without concurrent writes a node has exactly the rows of the transactions that it shows.
fn wrong_rows(shown: &[&Commit], read: &Read) -> Option<Anomaly> {
    let (versions, entries) = (read.versions.as_ref()?, read.journal.as_ref()?);
    let mut rows = BTreeMap::new();
    for commit in shown {
        rows.extend(commit.versions.iter().copied());
    }
    let expected: BTreeSet<Version> = rows.into_values().flatten().collect();
    let changes = shown.iter().flat_map(|one| &one.journal);
    (expected != *versions || journal::count(changes) != journal::count(entries))
        .then(|| anomaly("rows that the visible transactions don't explain", &[]))
}
