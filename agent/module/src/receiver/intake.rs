//! Sorts the messages of one connection into transactions. Knows nothing of PostgreSQL.

use crate::mesh::mark::{Mark, Node};
use crate::mesh::spool::{Dictionary, Spool, Transaction};
use crate::mesh::wire::{self, ConfirmationLevel, Running, Subject};
use std::collections::BTreeMap;
use std::io::{Error, Result};

/// The positions of other nodes that transactions depend on.
pub type Causes = BTreeMap<Node, u64>;

/// Where the end of the commit record is in pglogical's `COMMIT`.
const COMMIT_END_AT: usize = 10;

#[derive(Default)]
pub struct Intake {
    tables: Dictionary,
    /// The transaction that the next change belongs to, with its ID if it is still running.
    open: Option<(Option<u32>, Transaction)>,
    open_causes: Causes,
    running: BTreeMap<u32, Transaction>,
    /// How far this connection has relayed other nodes.
    relayed: Causes,
    /// The caller takes no further message until this node has these.
    pub unmet: Vec<(Node, u64)>,
    /// The dependencies of the transactions up to `reached`, since the caller last took them.
    pub causes: Causes,
    /// Nothing beyond this is confirmed: a provider that was rolled back would use those positions again.
    pub reached: u64,
    /// `None` from an older module.
    pub demand: Option<ConfirmationLevel>,
    pub is_reply_requested: bool,
}

fn unexpected_message() -> Error {
    Error::other("the provider has sent a message that this server module can't read")
}

impl Intake {
    pub fn take(&mut self, message: &[u8], spool: &mut Spool) -> Result<()> {
        let payload = wire::payload(message);
        if let Subject::Description(table) = Subject::of(message) {
            self.tables.note(table, message);
            return Ok(());
        } else if let Some(step) = Running::parse(payload) {
            return self.follow(step, spool).ok_or_else(unexpected_message);
        }
        match payload.first() {
            None => return self.take_control(message, spool),
            // pglogical's greeting only repeats what the subscriber has asked for.
            Some(b'S') => return Ok(()),
            Some(b'B') => self.open = Some((None, Transaction::default())),
            Some(_) => {}
        }
        let (_, transaction) = self.open.as_mut().ok_or_else(unexpected_message)?;
        transaction.add(message, &self.tables, spool.directory())?;
        if let Some(values) = payload.strip_prefix(wire::MARK) {
            let mark = wire::read_mark(values).ok_or_else(unexpected_message)?;
            transaction.advances_origin = mark.provenance.is_some() && mark.relayed.is_none();
            self.note_causes(mark);
        } else if payload[0] == b'C' {
            return self.commit(wire::number_at(payload, COMMIT_END_AT), spool);
        } else {
            transaction.has_rows |= payload[0] != b'B';
        }
        Ok(())
    }

    fn take_control(&mut self, message: &[u8], spool: &mut Spool) -> Result<()> {
        self.demand = ConfirmationLevel::parse(message).or(self.demand);
        self.is_reply_requested |= matches!(message, [b'k', .., 1]);
        match wire::parse_keepalive(message) {
            Some((position, _)) if self.open.is_none() => self.commit(position, spool),
            _ => Ok(()),
        }
    }

    fn note_causes(&mut self, mark: Mark) {
        self.unmet = mark.after;
        self.unmet
            .extend(mark.relayed.map(|it| (it.author, it.previous)));
        self.unmet
            .retain(|(node, position)| self.relayed.get(node).unwrap_or(&0) < position);
        self.relayed
            .extend(mark.relayed.map(|it| (it.author, it.end)));
        raise_causes(&mut self.open_causes, self.unmet.iter().copied());
    }

    fn commit(&mut self, end: u64, spool: &mut Spool) -> Result<()> {
        spool.append(self.open.take().unwrap_or_default().1, end)?;
        raise_causes(&mut self.causes, std::mem::take(&mut self.open_causes));
        self.reached = self.reached.max(end);
        Ok(())
    }

    fn follow(&mut self, step: Running, spool: &mut Spool) -> Option<()> {
        match step {
            Running::Resume(xid) => {
                self.open = Some((Some(xid), self.running.remove(&xid).unwrap_or_default()))
            }
            Running::Pause => {
                let (xid, transaction) = self.open.take()?;
                self.running.insert(xid?, transaction);
            }
            Running::Undo(xid, positions) => self.running.get_mut(&xid)?.undo(positions),
            Running::Abort(xid) => spool.abandon(self.running.remove(&xid)?),
            Running::Changes(xid) => self.open.as_mut()?.1.adopt(self.running.remove(&xid)?),
        }
        Some(())
    }

    /// The disk space of the uncommitted transactions.
    pub fn uncommitted_bytes(&self) -> u64 {
        self.running
            .values()
            .chain(self.open.iter().map(|it| &it.1))
            .map(Transaction::spilled_bytes)
            .sum()
    }

    /// The next connection sends them again.
    pub fn abandon(self, spool: &mut Spool) {
        self.running
            .into_values()
            .chain(self.open.map(|it| it.1))
            .for_each(|it| spool.abandon(it));
    }
}

fn raise_causes(causes: &mut Causes, more: impl IntoIterator<Item = (Node, u64)>) {
    for (node, position) in more {
        let known = causes.entry(node).or_default();
        *known = position.max(*known);
    }
}
