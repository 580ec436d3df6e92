//! A model of one server: rows with their authors, local row locks, and the state that sessions share with the protocol.

use pgaa_locks::{
    Message, Millis, Mode, Node, Position, Reply, Rows, STREAMS, Server, Session, Table,
    Transaction,
};
use std::collections::{BTreeMap, BTreeSet};

/// Two tables, whose keys have two columns.
pub const ROWS: usize = 24;

pub fn row_name(row: usize) -> Rows {
    let part = |number: usize| vec![u8::try_from(number).unwrap()];
    Rows {
        table: part(row % 2),
        key: vec![part(row / 2 % 2), part(row / 4)],
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Version {
    pub at: Millis,
    pub author: Node,
    /// The commit in its author's log; 0 for the initial rows.
    pub position: Position,
}

#[derive(Clone, Copy)]
pub struct RowLock {
    pub session: Session,
    pub row: usize,
    pub mode: Mode,
    pub since: Millis,
}

#[derive(Default)]
pub struct Model {
    pub me: Node,
    pub versions: Vec<Version>,
    /// Does this node know the authors of the initial rows?
    pub knows_initial: bool,
    /// How many commits of each node are visible, including its own.
    pub applied: Vec<Position>,
    /// How many commits of each node are in the spool.
    pub received: Vec<Position>,
    pub row_locks: Vec<RowLock>,
    /// The sessions that have passed the protocol, and wait for a local lock.
    pub entering: BTreeMap<Session, (usize, Mode)>,
    /// The sessions that block an apply worker.
    pub stream_blockers: Vec<Session>,
    pub used: BTreeSet<(Session, Table)>,
    pub serials: BTreeMap<Session, u64>,
    pub last_commits: BTreeMap<Table, Position>,
    pub started_at: Position,
    pub open_until: Millis,
    pub watches: Vec<Rows>,
    pub usable: BTreeSet<Rows>,
    pub replies: BTreeMap<Session, (u64, Reply)>,
    /// `None` closes the connection.
    pub outbox: Vec<(Node, Option<Message>)>,
}

impl Model {
    /// What a crash leaves.
    pub fn recovered(&self) -> Model {
        Model {
            me: self.me,
            versions: self.versions.clone(),
            knows_initial: self.knows_initial,
            applied: self.applied.clone(),
            received: self.received.clone(),
            started_at: self.applied[self.me as usize],
            ..Model::default()
        }
    }

    pub fn author(&self, row: usize) -> Option<Node> {
        let version = self.versions[row];
        (version.position > 0 || self.knows_initial).then_some(version.author)
    }

    pub fn conflicting(&self, row: usize, mode: Mode) -> impl Iterator<Item = &RowLock> {
        self.row_locks
            .iter()
            .filter(move |it| it.row == row && it.mode.conflicts_with(mode))
    }

    /// Each session that waits for a local row lock, with one that holds it.
    pub fn row_waits(&self) -> Vec<(Session, Session)> {
        let mut waits = Vec::new();
        for (waiter, (row, mode)) in &self.entering {
            waits.extend(
                self.conflicting(*row, *mode)
                    .map(|it| (*waiter, it.session))
                    .filter(|(a, b)| a != b),
            );
        }
        waits
    }
}

impl Server for Model {
    fn send(&mut self, to: Node, message: &Message) {
        self.outbox.push((to, Some(message.clone())));
    }

    fn disconnect(&mut self, peer: Node) {
        self.outbox.push((peer, None));
    }

    fn reply(&mut self, session: Session, number: u64, reply: Reply) {
        self.replies.insert(session, (number, reply));
    }

    fn visible(&self, peer: Node) -> Position {
        self.applied[peer as usize]
    }

    fn received(&self, peer: Node) -> Position {
        self.received[peer as usize]
    }

    fn is_apply_failing(&self) -> bool {
        false
    }

    fn is_logging_in(&self, _peer: Node) -> bool {
        false
    }

    fn wal_end(&mut self) -> Position {
        self.visible(self.me)
    }

    fn last_commit(&mut self, table: &Table) -> Position {
        self.last_commits
            .get(table)
            .copied()
            .unwrap_or(self.started_at)
    }

    fn holders(&mut self, row: &Rows, mode: Mode) -> Vec<Session> {
        let row = (0..ROWS).find(|it| row_name(*it) == *row).unwrap();
        let entering = self
            .entering
            .iter()
            .filter(|(_, it)| it.0 == row && it.1.conflicts_with(mode));
        self.conflicting(row, mode)
            .map(|it| it.session)
            .chain(entering.map(|(session, _)| *session))
            .collect()
    }

    fn block(&mut self, _table: &Rows, _mode: Mode) {
        unreachable!("its clients lock no tables");
    }

    fn unblock(&mut self, _table: &Rows, _mode: Mode) {
        unreachable!("nothing is blocked");
    }

    fn blocked_sessions(&mut self, _table: &Rows, _mode: Mode) -> Vec<Session> {
        unreachable!("nothing is blocked");
    }

    fn fail_blocked(&mut self, _session: Session) {
        unreachable!("nothing is blocked");
    }

    fn note_peer_commit(&mut self, _table: Option<&Table>, _peer: Node) {}

    fn users(&mut self, table: &Table) -> Vec<Transaction> {
        let users = self.used.iter().filter(|(_, it)| it == table);
        users
            .map(|(session, _)| Transaction {
                session: *session,
                serial: self.serials[session],
            })
            .collect()
    }

    fn used_tables(&mut self) -> Vec<Table> {
        let tables: BTreeSet<_> = self.used.iter().map(|(_, table)| table.clone()).collect();
        tables.into_iter().collect()
    }

    fn is_running(&self, transaction: Transaction) -> bool {
        self.serials.get(&transaction.session) == Some(&transaction.serial)
    }

    fn local_waits(&mut self) -> Vec<(Session, Session)> {
        let streams = self.stream_blockers.iter().map(|it| (STREAMS, *it));
        streams.chain(self.row_waits()).collect()
    }

    fn open_until(&mut self, deadline: Millis) {
        self.open_until = deadline;
    }

    fn watch(&mut self, rows: &Rows) {
        self.watches.push(rows.clone());
    }

    fn unwatch(&mut self, rows: &Rows) {
        let place = self.watches.iter().position(|it| it == rows).unwrap();
        self.watches.swap_remove(place);
    }

    fn set_usable(&mut self, scope: &Rows, is_usable: bool) {
        if is_usable {
            self.usable.insert(scope.clone());
        } else {
            self.usable.remove(scope);
        }
    }
}
