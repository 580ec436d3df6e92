//! Holds other nodes' table locks in this server. Sessions queue behind them as usual, before they parse their statements, and so find the
//! new definition when they continue. Apply workers and WAL senders are let through.

use super::server::is_stream;
use crate::locks::names;
use crate::pg::lock_queue::{self, QueuedProcess};
use crate::pg::{self, lock_table, processes};
use pgaa_locks::{Mode, Rows};
use pgrx::pg_sys::Oid;

struct PeerTableLock {
    table: Rows,
    mode: u8,
    /// The table with its partitions and other descendants, as of when the lock was taken.
    relations: Vec<Oid>,
}

impl PeerTableLock {
    fn conflicts_with(&self, relation: Oid, mode: u32) -> bool {
        Mode::Table(self.mode).conflicts_with(Mode::Table(mode as u8))
            && self
                .relations
                .binary_search_by_key(&relation.to_u32(), |it| it.to_u32())
                .is_ok()
    }

    fn queued(&self) -> impl Iterator<Item = QueuedProcess> {
        lock_queue::all_queued().filter(|it| self.conflicts_with(it.relation, it.mode))
    }
}

/// These must not be blocked: a stream needs the table in the middle of a transaction, and a WAL sender may read its definition.
fn is_replication(process: &QueuedProcess) -> bool {
    process.is_wal_sender || is_stream(process.leader)
}

#[derive(Default)]
pub struct TableLocks(Vec<PeerTableLock>);

impl TableLocks {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Two nodes can hold a table in the same mode. Their entries are interchangeable.
    fn place_of(&self, table: &Rows, mode: Mode) -> Option<usize> {
        self.0
            .iter()
            .position(|it| it.table == *table && Mode::Table(it.mode) == mode)
    }

    pub fn block(&mut self, table: &Rows, mode: u8) {
        let descendants = || {
            Some(names::find_table(&table.table))
                .filter(|it| *it != Oid::INVALID)
                .map(pg::with_descendants)
        };
        let mut relations = pg::in_committed_transaction(descendants).unwrap_or_default();
        relations.sort_unstable_by_key(|it| it.to_u32());
        lock_queue::force(&relations, mode.into());
        self.0.push(PeerTableLock {
            table: table.clone(),
            mode,
            relations,
        });
    }

    pub fn unblock(&mut self, table: &Rows, mode: Mode) {
        if let Some(block) = self.place_of(table, mode).map(|place| self.0.remove(place)) {
            block
                .relations
                .iter()
                .for_each(|it| lock_queue::release(*it, block.mode.into()));
        }
    }

    /// The processes that held conflicting locks before this one was taken. They are granted further locks on these
    /// tables, so that they can finish.
    ///
    /// Autovacuum is left out, because the replay of the statement cancels it, as on one server.
    pub fn holders(&self, table: &Rows, mode: Mode) -> Vec<i32> {
        let Some(block) = self.place_of(table, mode).map(|place| &self.0[place]) else {
            return Vec::new();
        };
        let locks = lock_table::relation_locks().into_iter();
        let mut pids: Vec<i32> = locks
            .filter(|it| it.modes().any(|mode| block.conflicts_with(it.object, mode)))
            .map(|it| it.pid)
            .collect();
        pids.retain(|pid| {
            pid.cast_unsigned() != std::process::id()
                && !is_stream(*pid)
                && !processes::is_autovacuum(*pid)
        });
        block
            .queued()
            .filter(|it| pids.contains(&it.leader))
            .for_each(|it| it.pass());
        pids
    }

    pub fn blocked(&self, table: &Rows, mode: Mode) -> Vec<i32> {
        let queued = self
            .place_of(table, mode)
            .into_iter()
            .flat_map(|place| self.0[place].queued());
        queued
            .filter(|it| !is_replication(it))
            .map(|it| it.leader)
            .collect()
    }

    pub fn fail(&self, pid: i32) {
        self.0
            .iter()
            .flat_map(PeerTableLock::queued)
            .filter(|it| it.leader == pid)
            .for_each(|it| it.fail());
    }

    pub fn let_replication_pass(&self) {
        self.0
            .iter()
            .flat_map(PeerTableLock::queued)
            .filter(is_replication)
            .for_each(|it| it.pass());
    }
}
