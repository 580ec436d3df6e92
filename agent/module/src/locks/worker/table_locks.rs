//! Holds other nodes' table locks in this server. Sessions queue behind them as usual, before they parse their statements, and so find
//! the new definition when they continue. Replication passes.

use super::server::is_stream;
use crate::locks::names;
use crate::pg::lock_queue::{self, Queued};
use crate::pg::{self, lock_table, processes};
use pgaa_locks::{Mode, Rows};
use pgrx::pg_sys::Oid;

struct Block {
    table: Rows,
    mode: u8,
    /// The table and its heirs, when the block began.
    relations: Vec<Oid>,
}

impl Block {
    fn conflicts_with(&self, relation: Oid, mode: u32) -> bool {
        Mode::Table(self.mode).conflicts_with(Mode::Table(mode as u8))
            && self
                .relations
                .binary_search_by_key(&relation.to_u32(), |it| it.to_u32())
                .is_ok()
    }

    fn queued(&self) -> impl Iterator<Item = Queued> {
        lock_queue::all_queued().filter(|it| self.conflicts_with(it.relation, it.mode))
    }
}

/// A stream waits for a table in the middle of a transaction, and a WAL sender may read its definition.
fn replicates(process: &Queued) -> bool {
    process.is_wal_sender || is_stream(process.leader)
}

#[derive(Default)]
pub struct TableLocks(Vec<Block>);

impl TableLocks {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Two nodes can hold a table in the same mode. Their blocks are alike.
    fn place_of(&self, table: &Rows, mode: Mode) -> Option<usize> {
        self.0
            .iter()
            .position(|it| it.table == *table && Mode::Table(it.mode) == mode)
    }

    pub fn block(&mut self, table: &Rows, mode: u8) {
        let heirs = || {
            Some(names::find_table(&table.table))
                .filter(|it| *it != Oid::INVALID)
                .map(pg::with_heirs)
        };
        let mut relations = pg::in_committed_transaction(heirs).unwrap_or_default();
        relations.sort_unstable_by_key(|it| it.to_u32());
        lock_queue::force(&relations, mode.into());
        self.0.push(Block {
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

    /// The processes that had their locks before the block. They get further ones on these tables, or they could not finish.
    ///
    /// Autovacuum yields to the replay of a statement, as it does on one server.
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
            .filter(|it| !replicates(it))
            .map(|it| it.leader)
            .collect()
    }

    pub fn fail(&self, pid: i32) {
        self.0
            .iter()
            .flat_map(Block::queued)
            .filter(|it| it.leader == pid)
            .for_each(|it| it.fail());
    }

    pub fn pass_replication(&self) {
        self.0
            .iter()
            .flat_map(Block::queued)
            .filter(replicates)
            .for_each(|it| it.pass());
    }
}
