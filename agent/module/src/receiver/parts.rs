//! The transactions that arrive in parts while they run. They can outlive a connection. Knows nothing of PostgreSQL.
//!
//! Between two connections any of them may be discarded: the next sender then sends it whole, at its commit.

use crate::mesh::spool::{Spool, Transaction};
use crate::mesh::wire::KeptParts;
use std::collections::BTreeMap;

/// So many fit into the options of a connection.
const KEPT_MAX: usize = 64;

#[derive(Default)]
struct Partial {
    changes: Transaction,
    /// Where the next connection can resume it, or 0.
    boundary: u64,
    /// Has a connection ended in the part after that boundary?
    was_interrupted: bool,
}

#[derive(Default)]
pub struct Parts {
    running: BTreeMap<u32, Partial>,
    /// The transaction whose part is arriving.
    current: Option<u32>,
}

impl Parts {
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub fn spilled_bytes(&self) -> u64 {
        self.running
            .values()
            .map(|it| it.changes.spilled_bytes())
            .sum()
    }

    pub fn begin_part(&mut self, xid: u32) {
        self.running.entry(xid).or_default();
        self.current = Some(xid);
    }

    pub fn end_part(&mut self, boundary: u64) -> Option<()> {
        let partial = self.running.get_mut(&self.current.take()?)?;
        if boundary > 0 {
            (partial.boundary, partial.was_interrupted) = (boundary, false);
        }
        Some(())
    }

    pub fn current(&mut self) -> Option<&mut Transaction> {
        self.get(self.current?)
    }

    pub fn get(&mut self, xid: u32) -> Option<&mut Transaction> {
        Some(&mut self.running.get_mut(&xid)?.changes)
    }

    pub fn remove(&mut self, xid: u32) -> Option<Transaction> {
        Some(self.running.remove(&xid)?.changes)
    }

    /// Frees some space of rollbacks to savepoints. Returns whether more is to be freed.
    pub fn shrink(&mut self) -> bool {
        self.running.values_mut().any(|it| it.changes.shrink())
    }

    /// Call it when a connection has ended. Keeps what can be resumed, except what may have caused that end.
    pub fn rewind(&mut self, has_failed: bool, spool: &mut Spool) {
        let current = self.current.take();
        for (xid, mut it) in std::mem::take(&mut self.running) {
            let is_suspect = match current {
                Some(current) => {
                    current == xid
                        && (std::mem::replace(&mut it.was_interrupted, true) || has_failed)
                }
                None => has_failed,
            };
            let is_kept = !is_suspect
                && self.running.len() < KEPT_MAX
                && it.changes.truncate(it.boundary).is_ok();
            if is_kept && it.changes.first_position().is_some() {
                self.running.insert(xid, it);
            } else {
                spool.abandon(it.changes);
            }
        }
    }

    pub fn discard(&mut self, spool: &mut Spool) {
        for partial in std::mem::take(self).running.into_values() {
            spool.abandon(partial.changes);
        }
    }

    pub fn kept(&self) -> Vec<KeptParts> {
        let kept = |(xid, it): (&u32, &Partial)| {
            Some(KeptParts {
                xid: *xid,
                positions: it.changes.first_position()?..it.boundary,
            })
        };
        self.running.iter().filter_map(kept).collect()
    }
}
