//! Sorts the messages of one connection into transactions. Knows nothing of PostgreSQL.

use super::parts::Parts;
use crate::mesh::mark::{Mark, Node};
use crate::mesh::spool::{Dictionary, Spool, Transaction};
use crate::mesh::wire::{self, ConfirmationLevel, Running, Subject};
use std::collections::BTreeMap;
use std::io::{Error, Result};

/// The positions of other nodes that transactions depend on.
pub type Causes = BTreeMap<Node, u64>;

/// Where the start of the commit record is in pglogical's `BEGIN`, and its end in `COMMIT`.
const COMMIT_START_AT: usize = 2;
const COMMIT_END_AT: usize = 10;

#[derive(Default)]
pub struct Intake {
    tables: Dictionary,
    /// The committed transaction that is arriving, with the start of its commit record.
    open: Option<(u64, Transaction)>,
    open_causes: Causes,
    /// How far this connection has relayed other nodes.
    relayed: Causes,
    /// The caller takes no further message until this node has these.
    pub unmet: Vec<(Node, u64)>,
    /// The dependencies of the transactions up to `reached`, since the caller last took them.
    pub causes: Causes,
    /// Nothing beyond this is confirmed: a provider that was rolled back would use those positions again.
    pub reached: u64,
    /// `None` from a server without the module.
    pub demand: Option<ConfirmationLevel>,
    pub is_reply_requested: bool,
}

fn unexpected_message() -> Error {
    Error::other("the provider has sent a message that this server module can't read")
}

impl Intake {
    pub fn take(&mut self, message: &[u8], spool: &mut Spool, parts: &mut Parts) -> Result<()> {
        let payload = wire::payload(message);
        if let Subject::Description(table) = Subject::of(message) {
            self.tables.note(table, message);
            return Ok(());
        } else if let Some(step) = Running::parse(payload) {
            return self
                .follow(step, spool, parts)
                .ok_or_else(unexpected_message)?;
        } else if let Some(running) = parts.current().filter(|_| !payload.is_empty()) {
            return running.add(message, &self.tables, spool.directory());
        }
        match payload.first() {
            None => return self.take_control(message, spool, parts.current().is_some()),
            // pglogical's greeting only repeats what the subscriber has asked for.
            Some(b'S') => return Ok(()),
            Some(b'B') => {
                self.open = Some((
                    wire::number_at(payload, COMMIT_START_AT),
                    Transaction::default(),
                ))
            }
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

    fn take_control(&mut self, message: &[u8], spool: &mut Spool, is_in_part: bool) -> Result<()> {
        self.demand = ConfirmationLevel::parse(message).or(self.demand);
        self.is_reply_requested |= matches!(message, [b'k', .., 1]);
        match wire::parse_keepalive(message) {
            Some((position, _)) if self.open.is_none() && !is_in_part => {
                self.commit(position, spool)
            }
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

    /// `None` if the step doesn't fit.
    fn follow(
        &mut self,
        step: Running,
        spool: &mut Spool,
        parts: &mut Parts,
    ) -> Option<Result<()>> {
        match step {
            Running::Resume(xid) => parts.begin_part(xid),
            Running::Pause(boundary) => parts.end_part(boundary)?,
            Running::Undo(xid, position) => return Some(parts.get(xid)?.truncate(position)),
            Running::Abort(xid) => spool.abandon(parts.remove(xid)?),
            Running::Changes(xid) => self.open.as_mut()?.1.adopt(parts.remove(xid)?),
        }
        Some(Ok(()))
    }

    /// The commit position and the disk space of the committed transaction that is arriving.
    pub fn arriving(&self) -> Option<(u64, u64)> {
        self.open
            .as_ref()
            .map(|(commit, it)| (*commit, it.spilled_bytes()))
    }

    /// The next connection sends that transaction again.
    pub fn abandon(self, spool: &mut Spool) {
        spool.abandon(self.open.unwrap_or_default().1);
    }
}

fn raise_causes(causes: &mut Causes, more: impl IntoIterator<Item = (Node, u64)>) {
    for (node, position) in more {
        let known = causes.entry(node).or_default();
        *known = position.max(*known);
    }
}
