//! The granter's side: a queue of requests for each row.
//!
//! Only requests of different nodes conflict here. Two requests of one node are ordered by the locks in that node's own server.

use crate::message::Ask;
use crate::{
    Id, Locks, Message, Millis, Mode, Node, Position, Positions, Process, Rows, STREAMS, Server,
    Session, Table, Wait, merge_positions,
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq)]
enum EntryState {
    /// Waiting, with the processes that blocked it at the last check.
    Queued(Vec<Process>),
    Granted,
    /// The owner's transaction has ended. The entry stays until the commit at this position is visible.
    Released(Position),
}

struct Entry {
    id: Id,
    owner: Process,
    mode: Mode,
    waits: bool,
    state: EntryState,
    /// Has [`Server::block`] been called for it?
    is_blocking: bool,
}

#[derive(Default)]
pub(crate) struct Queues {
    by_row: BTreeMap<Rows, Vec<Entry>>,
    /// The row of each entry that isn't released.
    rows: BTreeMap<(Node, Id), Rows>,
    /// The rows with an entry that is queued or released.
    unsettled: BTreeSet<Rows>,
    /// The tables with an entry that is blocking.
    blocked: BTreeSet<Rows>,
    changed_at: Millis,
    /// For each table, the last commits of the peers that have held its rows.
    history: BTreeMap<Table, Positions>,
    /// The position of each peer's last `Sync`. It is a lower bound for `history` in every table.
    sync_positions: Positions,
    /// The peers whose first `Sync` position isn't visible yet. It is unknown which locks their commits before that position held.
    first_sync_pending: BTreeSet<Node>,
}

impl Queues {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_row.is_empty()
    }

    /// When a wait last began; `None` if nothing waits.
    pub(crate) fn changed_at(&self) -> Option<Millis> {
        (!self.unsettled.is_empty()).then_some(self.changed_at)
    }

    /// The tables in which a peer has entries.
    pub(crate) fn tables_of(&self, peer: Node) -> impl Iterator<Item = Table> {
        let rows = self
            .by_row
            .iter()
            .filter(move |(_, queue)| queue.iter().any(|it| it.owner.node == peer));
        rows.map(|(row, _)| row.table.clone())
    }

    /// Who waits for whom.
    pub(crate) fn waits(&self) -> Vec<Wait> {
        let entries = self
            .unsettled
            .iter()
            .filter_map(|row| self.by_row.get(row))
            .flatten();
        let waits_of = |entry: &Entry| {
            entry
                .blockers()
                .iter()
                .map(|it| Wait {
                    waiter: entry.owner,
                    blocker: *it,
                })
                .collect::<Vec<_>>()
        };
        entries.flat_map(waits_of).collect()
    }
}

impl Entry {
    fn blockers(&self) -> &[Process] {
        match &self.state {
            EntryState::Queued(blockers) => blockers,
            EntryState::Granted | EntryState::Released(_) => &[],
        }
    }
}

/// The processes that block the entry at `index`. As in PostgreSQL, an entry jumps the queue if another waits for its own session, and a
/// shared row lock overtakes all waiting entries.
fn blocking_entries(queue: &[Entry], index: usize, me: Node) -> Vec<Process> {
    let entry = &queue[index];
    let is_holder = queue.iter().any(|other| {
        other.blockers().contains(&entry.owner) && other.owner.node != entry.owner.node
    });
    let passes = is_holder || entry.is_blocking || entry.mode <= Mode::Share;
    let blocker = |(place, other): (usize, &Entry)| match other.state {
        _ if other.owner.node == entry.owner.node || !other.mode.conflicts_with(entry.mode) => None,
        EntryState::Queued(_) => {
            (other.is_blocking && !is_holder || place < index && !passes).then_some(other.owner)
        }
        EntryState::Granted => Some(other.owner),
        EntryState::Released(_) => Some(Process {
            node: me,
            session: STREAMS,
        }),
    };
    queue.iter().enumerate().filter_map(blocker).collect()
}

impl<S: Server> Locks<S> {
    pub(crate) fn enqueue(
        &mut self,
        from: Node,
        Ask {
            id,
            session,
            row,
            mode,
            waits,
        }: Ask,
    ) {
        if from != self.me {
            self.server.watch(&row);
            self.yield_reservations(from, &row);
        }
        let owner = Process {
            node: from,
            session,
        };
        let entry = Entry {
            id,
            owner,
            mode,
            waits,
            state: EntryState::Queued(Vec::new()),
            is_blocking: false,
        };
        self.queues
            .by_row
            .entry(row.clone())
            .or_default()
            .push(entry);
        self.queues.rows.insert((from, id), row.clone());
        self.queues.unsettled.insert(row);
        self.queues.changed_at = self.now;
    }

    pub(crate) fn release_grant(&mut self, from: Node, id: Id, position: Position) {
        let Some(row) = self.queues.rows.remove(&(from, id)) else {
            return;
        };
        for entry in self.queues.by_row.get_mut(&row).into_iter().flatten() {
            match entry.state {
                _ if (entry.owner.node, entry.id) != (from, id) => {}
                EntryState::Queued(_) => entry.state = EntryState::Released(0),
                EntryState::Granted => entry.state = EntryState::Released(position),
                EntryState::Released(_) => {}
            }
        }
        self.queues.unsettled.insert(row);
        self.queues.changed_at = self.now;
    }

    /// Releases all of a peer's entries at this position. It also overwrites earlier release positions, whose commits a
    /// crash of the peer may have lost.
    pub(crate) fn release_all_grants(&mut self, peer: Node, position: Position) {
        if self.queues.sync_positions.insert(peer, position).is_none() {
            self.queues.first_sync_pending.insert(peer);
        }
        self.queues.rows.retain(|(node, _), _| *node != peer);
        for (row, queue) in &mut self.queues.by_row {
            for entry in queue.iter_mut().filter(|entry| entry.owner.node == peer) {
                entry.state = EntryState::Released(position);
                self.queues.unsettled.insert(row.clone());
            }
        }
        self.queues.changed_at = self.now;
    }

    /// Drops a peer's waiting entries. The peer asks again on its next connection.
    pub(crate) fn drop_queued(&mut self, peer: Node) {
        let entries = self.queues.by_row.values().flatten();
        let queued =
            entries.filter(|it| it.owner.node == peer && matches!(it.state, EntryState::Queued(_)));
        for id in queued.map(|it| it.id).collect::<Vec<_>>() {
            self.release_grant(peer, id, 0);
        }
    }

    /// What the next holder of any row of this table must have applied.
    pub(crate) fn earlier_commits(&mut self, table: &Table) -> Positions {
        let mut positions = self.queues.history.get(table).cloned().unwrap_or_default();
        merge_positions(&mut positions, &self.queues.sync_positions);
        positions.insert(self.me, self.server.last_commit(table));
        positions
    }

    /// Records that a peer's commit held locks of this table. The position is capped at what is visible here.
    pub(crate) fn note_commit(&mut self, table: &Table, peer: Node, position: Position) {
        let position = position.min(self.server.visible(peer));
        let known = self
            .queues
            .history
            .entry(table.clone())
            .or_default()
            .entry(peer)
            .or_default();
        if position > std::mem::replace(known, position.max(*known)) {
            self.server.note_peer_commit(Some(table), peer);
        }
    }

    /// Once the position of a peer's first `Sync` is visible, reports it to the server as a commit that may have held any lock.
    pub(crate) fn note_first_syncs(&mut self) {
        let (sync_positions, server) = (&self.queues.sync_positions, &mut self.server);
        self.queues.first_sync_pending.retain(|peer| {
            let is_visible = sync_positions
                .get(peer)
                .is_none_or(|it| server.visible(*peer) >= *it);
            if is_visible {
                server.note_peer_commit(None, *peer);
            }
            !is_visible
        });
    }

    /// Calls [`Locks::note_commit`] for the positions that granters have reported.
    pub(crate) fn note_commits(&mut self, table: &Table, positions: &Positions) {
        for peer in &self.queues.first_sync_pending {
            self.server.note_peer_commit(Some(table), *peer);
        }
        for (node, position) in positions {
            if *node != self.me
                && self
                    .queues
                    .sync_positions
                    .get(node)
                    .is_some_and(|synced| synced < position)
            {
                self.note_commit(table, *node, *position);
            }
        }
    }

    /// The local sessions that wait for other nodes' table locks.
    pub(crate) fn table_waits(&mut self) -> Vec<Wait> {
        let local = |session: Session| Process {
            node: self.me,
            session,
        };
        let mut waits = Vec::new();
        for table in &self.queues.blocked {
            for entry in self
                .queues
                .by_row
                .get(table)
                .into_iter()
                .flatten()
                .filter(|it| it.is_blocking)
            {
                let blocker = if matches!(entry.state, EntryState::Released(_)) {
                    local(STREAMS)
                } else {
                    entry.owner
                };
                let waiters = self
                    .server
                    .blocked_sessions(table, entry.mode)
                    .into_iter()
                    .map(local);
                waits.extend(waiters.map(|waiter| Wait { waiter, blocker }));
            }
        }
        waits
    }

    pub(crate) fn advance_queues(&mut self) {
        for row in std::mem::take(&mut self.queues.unsettled) {
            let mut queue = self.queues.by_row.remove(&row).unwrap_or_default();
            queue.retain(|entry| !self.has_ended(&row, entry));
            let indexes = if self.may_grant() {
                0..queue.len()
            } else {
                0..0
            };
            indexes.for_each(|index| self.check_entry(&row, &mut queue, index));
            if queue.iter().any(|entry| entry.state != EntryState::Granted) {
                self.queues.unsettled.insert(row.clone());
            }
            if queue.iter().any(|entry| entry.is_blocking) {
                self.queues.blocked.insert(row.clone());
            } else {
                self.queues.blocked.remove(&row);
            }
            if !queue.is_empty() {
                self.queues.by_row.insert(row, queue);
            }
        }
    }

    fn has_ended(&mut self, row: &Rows, entry: &Entry) -> bool {
        let (EntryState::Released(position), node) = (&entry.state, entry.owner.node) else {
            return false;
        };
        if node == self.me {
            return true;
        }
        let has_ended = self.has_applied(node, *position);
        if has_ended {
            self.note_commit(&row.table, node, *position);
            self.server.unwatch(row);
            if entry.is_blocking {
                self.server.unblock(row, entry.mode);
            }
        }
        has_ended
    }

    /// Grants a queued entry, refuses it, or notes what it waits for.
    fn check_entry(&mut self, row: &Rows, queue: &mut [Entry], index: usize) {
        let Entry {
            id,
            owner,
            mode,
            waits,
            state: EntryState::Queued(_),
            is_blocking,
        } = queue[index]
        else {
            return;
        };
        let (me, mut blockers) = (self.me, blocking_entries(queue, index, self.me));
        if owner.node != me {
            // Block only when no other entry is ahead: a local session with a grant may have yet to take its lock.
            if matches!(mode, Mode::Table(_)) && blockers.is_empty() && !is_blocking {
                self.server.block(row, mode);
                queue[index].is_blocking = true;
            }
            let local = |session: Session| Process { node: me, session };
            blockers.extend(self.server.holders(row, mode).into_iter().map(local));
        }
        queue[index].state = if blockers.is_empty() {
            self.grant(row, owner.node, id);
            EntryState::Granted
        } else if !waits && blockers.iter().any(|it| it.session != STREAMS) {
            self.queues.rows.remove(&(owner.node, id));
            self.send(owner.node, Message::Busy { id });
            EntryState::Released(0)
        } else {
            EntryState::Queued(blockers)
        };
    }

    fn grant(&mut self, row: &Rows, to: Node, id: Id) {
        let (mut positions, mut also) = (Positions::new(), Vec::new());
        if to != self.me {
            positions = self.earlier_commits(&row.table);
            // The asker may reach a node whose grants this one has dropped.
            let is_doubted = self.reservations.is_doubted(&row.table);
            also.extend(
                self.peers()
                    .into_iter()
                    .filter(|peer| is_doubted || !self.is_present(*peer)),
            );
            also.extend(self.reservations.holders_of(row));
        }
        self.send(
            to,
            Message::Granted {
                id,
                positions,
                also,
            },
        );
    }
}
