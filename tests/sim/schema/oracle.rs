//! What must never happen, seen from outside with the true time.

use super::machine::{Entry, id};
use crate::world::Links;
use pgaa_core::ids::{NodeId, Ordinal};
use pgaa_core::schema::lease::Term;
use pgaa_core::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// A lease that transactions of one machine may use.
#[derive(Debug, Clone, Copy)]
pub struct Valid {
    pub term: Term,
    pub until: Mono,
}

/// The oracle, and what is counted.
#[derive(Debug, Default)]
pub struct Oracle {
    pub count: usize,
    pub valid: BTreeMap<usize, Valid>,
    pub down: BTreeSet<usize>,
    /// While all members help a joiner.
    pub joining: bool,
    /// The newest lease that was ever opened.
    pub newest: Term,
    /// How many changes were committed under each lease.
    pub changes: BTreeMap<Term, usize>,
    /// How often a change of another machine was applied.
    pub in_order: u64,
    pub wrong: Option<String>,
    pub begun: u64,
    pub refused: u64,
    pub failed: u64,
    pub cut: usize,
    pub committed: u64,
    pub leases: u64,
}

impl Oracle {
    fn complain(&mut self, now: Mono, text: String) {
        self.wrong.get_or_insert(format!("at {} ms {text}", now.0));
    }

    /// The others whose end marks a machine waits for.
    pub fn reachable(&self, machine: usize, links: &Links) -> BTreeMap<NodeId, Ordinal> {
        let others = (0..self.count).filter(|other| *other != machine);
        let up =
            others.filter(|other| !self.down.contains(other) && links.both_ways(machine, *other));
        up.map(|other| (id(other), Ordinal(other as u16 + 1)))
            .collect()
    }

    /// Transactions of a machine may use a lease.
    pub fn open(&mut self, machine: usize, valid: Valid, now: Mono, logs: &[Vec<Entry>]) {
        let others = self.valid.iter().filter(|(other, _)| **other != machine);
        let clash = others.clone().find(|(_, theirs)| theirs.until > now);
        if let Some((other, theirs)) = clash {
            let text = format!("{machine} has {valid:?} while {other} has {theirs:?}");
            self.complain(now, text);
        }
        if self.joining && valid.term > self.newest {
            self.complain(now, format!("{machine} got the lease while a node joined"));
        }
        if valid.term > self.newest {
            self.leases += 1;
            self.newest = valid.term;
            self.arrived(machine, valid.term, now, logs);
        } else if valid.term < self.newest {
            self.complain(
                now,
                format!("{machine} opened {valid:?} again, after others"),
            );
        }
        self.valid.insert(machine, valid);
    }

    /// Everything that was changed before must be where the schema changes next.
    fn arrived(&mut self, machine: usize, term: Term, now: Mono, logs: &[Vec<Entry>]) {
        let here = count_changes(logs.iter().flatten());
        if let Some((of, _)) = self
            .changes
            .iter()
            .find(|(of, count)| here.get(of) < Some(count))
        {
            self.complain(
                now,
                format!("{machine} began {term} without changes of {of}"),
            );
        }
    }

    /// A machine applies a change of another one. All apply them in the order of the leases.
    pub fn apply(&mut self, machine: usize, term: Term, now: Mono, logs: &[Vec<Entry>]) {
        self.in_order += 1;
        let later = count_changes(logs.iter().flatten()).split_off(&Term(term.0 + 1));
        if let Some(first) = later.keys().next() {
            self.complain(
                now,
                format!("{machine} applied a change of {first} before one of {term}"),
            );
        }
    }

    /// A transaction was committed.
    pub fn commit(&mut self, machine: usize, term: Term, now: Mono) {
        self.committed += 1;
        if term < self.newest {
            let text = format!(
                "{machine} committed under {term}, after {} began",
                self.newest
            );
            self.complain(now, text);
        }
        if self.joining {
            self.complain(now, format!("{machine} committed while a node joined"));
        }
    }

    /// A machine has stored what it wrote: from now on its changes count.
    pub fn stored(&mut self, written: &[Entry]) {
        self.changes.extend(count_changes(written.iter()));
    }
}

/// How many changes each lease has among these entries.
fn count_changes<'a>(entries: impl Iterator<Item = &'a Entry>) -> BTreeMap<Term, usize> {
    let mut counts = BTreeMap::new();
    for entry in entries {
        if let Entry::Change(term, _) = entry {
            *counts.entry(*term).or_default() += 1;
        }
    }
    counts
}
