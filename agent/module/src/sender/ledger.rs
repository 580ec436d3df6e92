//! The other nodes' commits that a sender has read in the WAL, and the resulting marks. Knows nothing of PostgreSQL.

use crate::mesh::mark::{Admission, Authorship, Mark, Node, Provenance, Receipt, Relayed};
use crate::mesh::record::CommitRecord;
use std::collections::BTreeMap;

/// A node whose transactions this one applies.
#[derive(Debug, Default)]
struct Author {
    node: Node,
    /// The latest commit time so far.
    seen_at: Option<i64>,
    /// The position of the last commit that this sender has read.
    position: Option<u64>,
    /// The position of the last commit that the subscriber has neither got nor been told to wait for.
    unannounced: Option<u64>,
    /// The subscriber has asked for its transactions after this position.
    relay_after: Option<u64>,
    /// Messages of the transaction that is being applied, with its ID.
    receipt: Option<(u32, String)>,
    skipped: Option<(u32, Vec<u8>)>,
    /// The (sub)transactions in which the running triggers have begun, the innermost last. An author's transactions are applied one at
    /// a time, so all its changes belong to these triggers meanwhile.
    triggers: Vec<u32>,
}

#[derive(Debug, Default)]
pub struct Ledger {
    authors: BTreeMap<u16, Author>,
    /// The subscriber joins. Its copy has all before the stream, and the stream has all nodes' transactions.
    pub forwards_all: bool,
    /// The position in the last mark.
    reached: u64,
    /// The admissions of this node's transactions that are about to commit, by transaction ID.
    admissions: BTreeMap<u32, Admission>,
}

impl Ledger {
    pub fn new(origins: impl Iterator<Item = (u16, Node)>, request: &[(Node, u64)]) -> Ledger {
        let author = |node: Node| Author {
            node,
            relay_after: request
                .iter()
                .find(|(wanted, _)| *wanted == node)
                .map(|(_, after)| *after),
            ..Author::default()
        };
        Ledger {
            authors: origins
                .map(|(origin, node)| (origin, author(node)))
                .collect(),
            ..Ledger::default()
        }
    }

    pub fn note_seen(&mut self, origin: u16, at: i64) {
        if let Some(author) = self.authors.get_mut(&origin) {
            author.seen_at = author.seen_at.max(Some(at));
        }
    }

    /// A receipt also introduces a node that has joined since the sender started.
    pub fn note_receipt(&mut self, origin: u16, xid: u32, text: &str) {
        if !self.authors.contains_key(&origin)
            && let Some(receipt) = Receipt::parse(text)
        {
            self.authors.entry(origin).or_default().node = receipt.author;
        }
        if let Some(author) = self.relayed(origin) {
            author.receipt = Some((xid, text.to_owned()));
            author.triggers.clear();
        }
    }

    pub fn note_admission(&mut self, xid: u32, text: &str) {
        self.admissions
            .extend(Admission::parse(text).map(|it| (xid, it)));
    }

    pub fn note_skipped(&mut self, origin: u16, xid: u32, rows: &[u8]) {
        if let Some(author) = self.relayed(origin) {
            author.skipped = Some((xid, rows.to_vec()));
        }
    }

    /// A trigger begins in the (sub)transaction `xid`.
    pub fn enter_trigger(&mut self, origin: u16, xid: u32) {
        if let Some(author) = self.relayed(origin) {
            author.triggers.push(xid);
        }
    }

    pub fn leave_trigger(&mut self, origin: u16) {
        if let Some(author) = self.relayed(origin) {
            author.triggers.pop();
        }
    }

    /// A trigger that raises an error ends with its subtransaction.
    pub fn note_abort(&mut self, xid: u32) {
        self.admissions.remove(&xid);
        for author in self.authors.values_mut() {
            if let Some(place) = author.triggers.iter().position(|it| *it == xid) {
                author.triggers.truncate(place);
            }
        }
    }

    /// The server has restarted. A crash leaves no record of its rollbacks.
    pub fn note_restart(&mut self) {
        for author in self.authors.values_mut() {
            author.triggers.clear();
        }
    }

    fn relayed(&mut self, origin: u16) -> Option<&mut Author> {
        self.authors
            .get_mut(&origin)
            .filter(|author| author.relay_after.is_some())
    }

    /// Is a change decoded? `None` if its author isn't relayed.
    pub fn decodes(&mut self, origin: u16) -> Option<bool> {
        Some(self.relayed(origin)?.triggers.is_empty())
    }

    /// Is a commit sent? `None` if its author isn't relayed. Without a receipt its predecessor is unknown.
    pub fn relays(&mut self, commit: &CommitRecord) -> Option<bool> {
        let forwards_all = self.forwards_all;
        let author = self.relayed(commit.origin)?;
        let has_receipt = author
            .receipt
            .as_ref()
            .is_some_and(|(xid, _)| *xid == commit.xid);
        Some(Some(commit.origin_end) > author.relay_after && (has_receipt || forwards_all))
    }

    /// Call it after a commit was decoded.
    pub fn note_commit(&mut self, commit: &CommitRecord, was_sent: bool) {
        self.admissions.remove(&commit.xid);
        if commit.origin_end == 0 {
            return;
        }
        self.note_seen(commit.origin, commit.origin_at);
        if let Some(author) = self.authors.get_mut(&commit.origin) {
            author.position = Some(commit.origin_end);
            if !was_sent {
                author.unannounced = author.position;
            }
        }
    }

    /// The mark of a transaction that is sent, and the rows that were queued in its place.
    pub fn mark(&mut self, commit: &CommitRecord, has_rows: bool) -> (Mark, Option<Vec<u8>>) {
        let mut mark = self.take_unannounced(commit.end);
        let forwards_all = self.forwards_all;
        let Some(author) = self.relayed(commit.origin) else {
            mark.provenance = has_rows.then(|| self.provenance(commit));
            return (mark, None);
        };
        let receipt = author.receipt.take().filter(|(xid, _)| *xid == commit.xid);
        let receipt = receipt.and_then(|(_, text)| Receipt::parse(&text));
        let previous = receipt
            .as_ref()
            .filter(|_| !forwards_all)
            .map(|receipt| receipt.previous);
        mark.relayed = Some(Relayed {
            author: author.node,
            previous: previous.unwrap_or(0),
            end: commit.origin_end,
        });
        mark.provenance = receipt.and_then(|receipt| receipt.provenance);
        // Only a stand-in has queued rows. In any other transaction a user's trigger has emitted that message.
        let is_stand_in = |xid: u32| xid == commit.xid && mark.provenance.is_none();
        let skipped = author.skipped.take().filter(|(xid, _)| is_stand_in(*xid));
        (mark, skipped.map(|(_, rows)| rows))
    }

    /// The mark that must precede a keepalive, because the subscriber confirms its position. So the slot retains all that
    /// this node has applied and the subscriber lacks.
    pub fn announcement(&mut self, position: u64) -> Option<Mark> {
        (position > self.reached).then(|| self.take_unannounced(position))
    }

    fn take_unannounced(&mut self, reached: u64) -> Mark {
        self.reached = reached;
        let authors = self.authors.values_mut();
        let after = authors.filter_map(|author| Some((author.node, author.unannounced.take()?)));
        Mark {
            reached,
            after: after.filter(|_| !self.forwards_all).collect(),
            ..Mark::default()
        }
    }

    fn provenance(&self, commit: &CommitRecord) -> Provenance {
        let seen = self
            .authors
            .values()
            .filter_map(|author| Some((author.node, author.seen_at?)));
        Provenance {
            authorship: Authorship {
                commit_lsn: commit.start,
                xid: commit.xid,
            },
            seen: seen.collect(),
            admission: self.admissions.get(&commit.xid).copied(),
            positions: self
                .authors
                .values()
                .filter_map(|author| Some((author.node, author.position?)))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const X: Node = 0xa;
    const Y: Node = 0xb;

    fn ledger(request: &[(Node, u64)]) -> Ledger {
        Ledger::new([(1, X), (2, Y)].into_iter(), request)
    }

    fn commit(origin: u16, end: u64, origin_end: u64) -> CommitRecord {
        CommitRecord {
            origin,
            xid: end as u32,
            start: end - 1,
            end,
            origin_end,
            origin_at: origin_end.cast_signed() * 10,
            local_at: 0,
            awaits_apply: false,
        }
    }

    fn receipt(ledger: &mut Ledger, commit: &CommitRecord, author: Node, previous: u64) {
        let receipt = Receipt {
            author,
            previous,
            provenance: None,
        };
        ledger.note_receipt(commit.origin, commit.xid, &receipt.text());
    }

    #[test]
    fn a_dependency_is_announced_once_and_stays_seen() {
        let mut ledger = ledger(&[]);
        ledger.note_commit(&commit(1, 100, 7), false);
        let (first, _) = ledger.mark(&commit(0, 110, 0), true);
        let (second, _) = ledger.mark(&commit(0, 120, 0), true);
        assert_eq!((first.after, second.after), (vec![(X, 7)], vec![]));
        assert_eq!(second.provenance.map(|it| it.seen), Some(vec![(X, 70)]));
        assert_eq!(ledger.announcement(120), None);
        let joiner = commit(3, 130, 9);
        receipt(&mut ledger, &joiner, 0xc, 0);
        ledger.note_commit(&joiner, false);
        assert_eq!(
            ledger.announcement(130).map(|it| it.after),
            Some(vec![(0xc, 9)])
        );
    }

    #[test]
    fn only_missing_transactions_with_a_receipt_are_relayed() {
        let mut ledger = ledger(&[(X, 7)]);
        let [known, missing, bare] = [commit(1, 100, 7), commit(1, 110, 8), commit(1, 120, 9)];
        receipt(&mut ledger, &known, X, 6);
        assert_eq!(ledger.relays(&known), Some(false));
        receipt(&mut ledger, &missing, X, 7);
        assert_eq!(ledger.relays(&missing), Some(true));
        let relayed = ledger.mark(&missing, false).0.relayed;
        assert_eq!(
            relayed,
            Some(Relayed {
                author: X,
                previous: 7,
                end: 8
            })
        );
        assert_eq!(
            (ledger.relays(&bare), ledger.relays(&commit(2, 130, 1))),
            (Some(false), None)
        );
    }

    #[test]
    fn what_a_trigger_writes_is_not_relayed() {
        let mut ledger = ledger(&[(X, 0)]);
        ledger.enter_trigger(1, 50);
        ledger.enter_trigger(1, 51);
        ledger.leave_trigger(1);
        assert_eq!(ledger.decodes(1), Some(false));
        ledger.enter_trigger(1, 52);
        ledger.note_abort(52);
        assert_eq!(ledger.decodes(1), Some(false));
        ledger.leave_trigger(1);
        assert_eq!(ledger.decodes(1), Some(true));
        ledger.enter_trigger(1, 53);
        ledger.note_abort(53);
        assert_eq!(ledger.decodes(1), Some(true));
        ledger.enter_trigger(1, 54);
        ledger.note_restart();
        assert_eq!(ledger.decodes(1), Some(true));
    }
}
