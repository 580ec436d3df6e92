//! What pglogical does with a change that arrives, and what an agent does where it stands still.

use super::{Change, World};
use pgaa_core::rows::Stamp;
use pgaa_core::verify::Key;

/// The row that has the value which a change brings.
pub(super) struct Rival(Key);

impl World {
    /// The next change of a stream is applied, as pglogical does it. What it logs is named; of
    /// updates that were applied it logs what nobody needs. A value that another row has is an
    /// error, unless it comes with an insert: the worker tries again and again.
    pub fn apply(&mut self, from: usize, to: usize) {
        let next = self.arrived(from, to);
        let change = self.nodes[from].sent[next].0.clone();
        self.note(|| format!("{to} applies {change:?} of {from}"));
        let outcome = if self.is_ordered {
            self.change_in_order(from, to)
        } else {
            self.change(to, &change)
        };
        if let Err(Rival(rival)) = outcome {
            self.nodes[to].ordering.anomalies += 1;
            self.note(|| format!("{to} can't: {rival:?} has the value"));
            if self.stuck.insert((from, to)) {
                self.count("streams that stood still");
            }
            return;
        }
        self.stuck.remove(&(from, to));
        self.nodes[to].applied.insert(from, next + 1);
    }

    fn change(&mut self, to: usize, change: &Change) -> Result<(), Rival> {
        match change {
            Change::Insert(key, content, stamp) => self.insert(to, key, (*content, *stamp)),
            Change::Update(key, content, stamp) => self.update(to, key, (*content, *stamp)),
            Change::Heartbeat => Ok(()),
            // Whatever is there goes, and nothing is logged of it.
            Change::Delete(key) => {
                if self.nodes[to].rows.remove(key).is_none() {
                    self.name(to, key, None);
                }
                Ok(())
            }
        }
    }

    /// Where the key is there it is an update. Where only the value is, the row that has it is
    /// replaced by the newer one, under the newer one's key, or stays.
    fn insert(&mut self, to: usize, key: &Key, new: (i64, Stamp)) -> Result<(), Rival> {
        let (content, stamp) = new;
        if let Some(row) = self.nodes[to].rows.get(key).copied() {
            self.name(to, key, None);
            return if stamp.at_us >= row.stamp.at_us {
                self.replace(to, key, new)
            } else {
                Ok(())
            };
        }
        let Some(rival) = self.rival(to, key, content) else {
            self.put(to, key, new);
            return Ok(());
        };
        self.count("inserts that met a rival");
        self.name(to, key, None);
        self.name(to, &rival, None);
        if stamp.at_us >= self.nodes[to].rows[&rival].stamp.at_us {
            self.nodes[to].rows.remove(&rival);
            self.put(to, key, new);
        } else {
            let suspect = self.nodes[to].suspects.entry(key.clone()).or_default();
            suspect.skipped_us = suspect.skipped_us.max(Some(stamp.at_us));
        }
        Ok(())
    }

    fn update(&mut self, to: usize, key: &Key, new: (i64, Stamp)) -> Result<(), Rival> {
        let (_, stamp) = new;
        let Some(row) = self.nodes[to].rows.get(key).copied() else {
            self.name(to, key, None);
            return Ok(());
        };
        if row.stamp.author == stamp.author {
            return self.replace(to, key, new);
        }
        if stamp.at_us <= row.stamp.at_us {
            self.name(to, key, None);
        }
        if stamp.at_us >= row.stamp.at_us {
            self.replace(to, key, new)
        } else {
            Ok(())
        }
    }

    pub(super) fn replace(&mut self, to: usize, key: &Key, new: (i64, Stamp)) -> Result<(), Rival> {
        if let Some(rival) = self.rival(to, key, new.0) {
            return Err(Rival(rival));
        }
        self.put(to, key, new);
        Ok(())
    }

    /// The agent at the end of a stream goes past the next change, as `daemon::conflicts::bypass` does: the
    /// change stops the stream, or stands in one transaction with one that does.
    pub fn go_past(&mut self, (from, to): (usize, usize)) {
        let next = self.arrived(from, to);
        let (change, stamp) = self.nodes[from].sent[next].clone();
        let Some(key) = change.key() else {
            return self.apply(from, to);
        };
        self.nodes[to].ordering.anomalies += 1;
        self.note(|| format!("{to} goes past {change:?} of {from}"));
        let gone = matches!(change, Change::Delete(_));
        self.name(to, key, gone.then_some(stamp.at_us));
        let suspects = &mut self.nodes[to].suspects;
        let suspect = suspects.entry(key.clone()).or_default();
        suspect.skipped_us = suspect.skipped_us.max(Some(stamp.at_us));
        let kind = if self.stuck.remove(&(from, to)) {
            "changes that stopped a stream and were skipped"
        } else {
            "other changes that were skipped"
        };
        self.count(kind);
        self.nodes[to].applied.insert(from, next + 1);
    }
}
