//! Servers with the module: causal order, the module's own rule, and deletes that are queued only if they may have raced.

#[path = "../../../../agent/module/src/mesh/rule.rs"]
#[expect(dead_code, reason = "the model has no frozen rows")]
mod rule;

use super::apply::Rival;
use super::{Change, Row, World, id, place};
use pgaa_core::ids::Lsn;
use pgaa_core::rows::{DeleteWatch, MeshProgress, Stamp, WalStep};
use pgaa_core::time::Mono;
use pgaa_core::verify::Key;
use rule::{Action, Age, Commit};
use std::collections::BTreeMap;

/// The watch's clock runs so much faster, so that a story has many of its periods.
const WATCH_SPEED: u64 = 5;

/// What a member publishes.
#[derive(Debug, Clone, Default)]
pub struct Record {
    anomalies: u64,
    written: usize,
    applied: BTreeMap<usize, usize>,
}

/// What a node with the module has besides its rows.
#[derive(Debug, Default)]
pub struct Ordering {
    /// For each of its changes, how much of each other node's it had applied.
    pub(super) marks: Vec<BTreeMap<usize, usize>>,
    pub anomalies: u64,
    /// Its changes before this one are decoded or skipped.
    read: usize,
    watch: DeleteWatch,
    /// The last record that it has got of each node.
    records: BTreeMap<usize, Record>,
}

fn lsn(count: usize) -> Lsn {
    Lsn(count as u64)
}

impl World {
    /// Has `to` applied all that the author of its next change from `from` had?
    pub(super) fn is_due(&self, from: usize, to: usize) -> bool {
        let mark = &self.nodes[from].ordering.marks[self.arrived(from, to)];
        let has =
            |(node, count): (&usize, &usize)| *node == to || self.arrived(*node, to) >= *count;
        !self.is_ordered || mark.iter().all(has)
    }

    pub(super) fn change_in_order(&mut self, from: usize, to: usize) -> Result<(), Rival> {
        let (change, stamp) = self.nodes[from].sent[self.arrived(from, to)].clone();
        let (action, key, content) = match &change {
            Change::Insert(key, content, _) => (Action::Insert, key, Some(*content)),
            Change::Update(key, content, _) => (Action::Update, key, Some(*content)),
            Change::Delete(key) => (Action::Delete, key, None),
            Change::Heartbeat => return Ok(()),
        };
        let applies = match self.nodes[to].rows.get(key).copied() {
            Some(row) => self.meet(to, (key, row), (action, stamp)),
            None => {
                let rival = content.and_then(|content| self.rival(to, key, content));
                let is_free = action == Action::Insert && rival.is_none();
                for key in rival.iter().chain([key]).filter(|_| !is_free) {
                    self.name(to, key, None);
                    self.nodes[to].ordering.anomalies += 1;
                }
                is_free
            }
        };
        match content {
            Some(content) if applies => return self.replace(to, key, (content, stamp)),
            None if applies => drop(self.nodes[to].rows.remove(key)),
            Some(_) | None => {}
        }
        Ok(())
    }

    /// Returns whether the change replaces the row.
    fn meet(
        &mut self,
        to: usize,
        (key, row): (&Key, Row),
        (action, stamp): (Action, Stamp),
    ) -> bool {
        let (from, author) = (place(stamp.author), place(row.stamp.author));
        let mark = &self.nodes[from].ordering.marks[self.arrived(from, to)];
        let known = &self.nodes[author].sent[..mark.get(&author).copied().unwrap_or(0)];
        let is_known = known
            .iter()
            .any(|(change, at)| *at == row.stamp && change.key() == Some(key));
        let was_seen = (!row.repaired).then_some(author == from || is_known);
        let commit = |at: i64, node: usize| Commit {
            at,
            origin: u16::try_from(if node == to { 0 } else { node + 1 }).unwrap(),
        };
        // A repair has an origin of its own.
        let origin = if row.repaired {
            self.nodes.len()
        } else {
            author
        };
        let age = Age::Exact(commit(row.stamp.at_us, origin));
        let verdict = rule::resolve_conflict(action, age, was_seen, commit(stamp.at_us, from));
        if verdict.is_queued {
            self.name(to, key, None);
        }
        let is_doubtful = action == Action::Delete && was_seen != Some(true);
        self.nodes[to].ordering.anomalies += u64::from(verdict.is_queued || is_doubtful);
        verdict.applies
    }

    /// A node queues the rows that it has deleted since it last read its WAL.
    pub fn decode(&mut self, at: usize) {
        let end = self.nodes[at].sent.len();
        let read = std::mem::replace(&mut self.nodes[at].ordering.read, end);
        for (key, stamp) in self.deletes(at, read, end) {
            self.name(at, &key, Some(stamp.at_us));
        }
    }

    fn deletes(&self, at: usize, from: usize, until: usize) -> Vec<(Key, Stamp)> {
        let changes = self.nodes[at].sent[from..until].iter();
        let deletes = changes.filter(|(change, _)| matches!(change, Change::Delete(_)));
        deletes
            .filter_map(|(change, stamp)| Some((change.key()?.clone(), *stamp)))
            .collect()
    }

    /// Has a node deletes that it has neither decoded nor skipped?
    pub fn has_unread_deletes(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        !self
            .deletes(at, node.ordering.read, node.sent.len())
            .is_empty()
    }

    /// A node gets the current record of another.
    pub fn gossip(&mut self, of: usize, to: usize) {
        let node = &self.nodes[of];
        let record = Record {
            anomalies: node.ordering.anomalies,
            written: node.sent.len(),
            applied: node.applied.clone(),
        };
        if !self.is_gone(of) {
            self.nodes[to].ordering.records.insert(of, record);
        }
    }

    /// One turn of an agent: it decides on its WAL, and writes a heartbeat.
    pub fn watch(&mut self, at: usize) {
        if self.is_gone(at) {
            return;
        }
        let (mesh, now) = (
            self.progress(at),
            Mono(self.now_us.unsigned_abs() * WATCH_SPEED),
        );
        let node = &mut self.nodes[at];
        let (read, end) = (node.ordering.read, node.sent.len());
        match node
            .ordering
            .watch
            .step(id(at), now, lsn(read)..lsn(end), &mesh)
        {
            WalStep::Decode => self.decode(at),
            WalStep::Skip(until) => {
                let until = usize::try_from(until.0).unwrap();
                node.ordering.read = until;
                for (key, stamp) in self.deletes(at, read, until) {
                    self.note(|| format!("{at} forgets that it deleted {key:?} at {stamp:?}"));
                    self.count("deletes that were never decoded");
                }
            }
            WalStep::Retain => {}
        }
        if !self.is_shut(at) {
            self.send(at, Change::Heartbeat, self.stamp(at));
        }
    }

    fn progress(&self, at: usize) -> MeshProgress {
        let members = || (0..self.nodes.len()).filter(|node| !self.has_removed(at, *node));
        let record = |node: usize| {
            self.nodes[at]
                .ordering
                .records
                .get(&node)
                .cloned()
                .unwrap_or_default()
        };
        let least = |provider: usize| {
            let others = members().filter(|member| *member != provider);
            let position = |member| record(member).applied.get(&provider).copied().unwrap_or(0);
            (id(provider), lsn(others.map(position).min().unwrap()))
        };
        MeshProgress {
            anomalies: Some(
                members()
                    .map(|node| (id(node), (record(node).anomalies, 0)))
                    .collect(),
            ),
            written: members()
                .map(|node| (id(node), lsn(record(node).written)))
                .collect(),
            applied: members().map(least).collect(),
        }
    }
}
