//! This server, as the protocol needs it.

use super::holders;
use super::links::Links;
use super::members::Members;
use super::table_locks::TableLocks;
use crate::locks::names::{self, Kind, LockSpace};
use crate::locks::now_ms;
use crate::locks::shared::{self, shared, slots};
use crate::mesh::progress;
use crate::mesh::streams::{self, Inline};
use crate::pg::{self, lock_table, lock_waits, processes, wal};
use pgaa_locks::{
    Message, Millis, Mode, Node, Position, Reply, Rows, STREAMS, Server, Session, Table,
    Transaction,
};
use pgrx::pg_sys::{self, Oid};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::net::UnixListener;
use std::sync::atomic::Ordering::SeqCst;

/// Stands for all prepared transactions.
const PREPARED: Session = -1;

/// Stands for all transactions of a session that holds advisory locks.
const ADVISORY_SERIAL: u64 = u64::MAX;

/// A disk that completes no write for this long is hanging. The worker then blocks on a flush, so that its peers find this node absent.
const FLUSH_MAX_MS: Millis = 5_000;

pub struct LocalServer {
    pub links: Links,
    /// The slot of each session with a pending request.
    pub slots: BTreeMap<Session, usize>,
    /// The sessions that have got a reply, and whether that was a deadlock.
    pub answered: Vec<(Session, bool)>,
    pub table_locks: TableLocks,
    origins: BTreeMap<Node, u16>,
    received: BTreeMap<Node, Position>,
    is_apply_failing: bool,
    /// A position at or after all commits that preceded the worker's start.
    started_at: Position,
    /// A recent end of the WAL, and when it was read.
    unflushed: (Position, Millis),
}

impl LocalServer {
    pub fn new(me: Node, listener: UnixListener) -> LocalServer {
        LocalServer {
            links: Links::new(me, listener),
            slots: BTreeMap::new(),
            answered: Vec::new(),
            table_locks: TableLocks::default(),
            origins: BTreeMap::new(),
            received: BTreeMap::new(),
            is_apply_failing: false,
            started_at: wal::end(),
            unflushed: (0, 0),
        }
    }

    pub fn follow_members(&mut self, members: &Members) {
        self.origins = members
            .peers
            .iter()
            .map(|(node, it)| (*node, it.origin))
            .collect();
        self.received = members
            .peers
            .iter()
            .map(|(node, it)| (*node, it.received))
            .collect();
        self.is_apply_failing = members.is_apply_failing;
        self.links.set_peers(
            members
                .peers
                .iter()
                .map(|(node, it)| (*node, it.dsn.clone()))
                .collect(),
        );
    }

    /// The tables in which apply workers have found conflicts since the last call.
    pub fn take_conflicts(&mut self) -> Vec<Table> {
        let noted = shared()
            .conflicts
            .all()
            .iter()
            .filter(|it| it.load(SeqCst) != 0);
        spaces_in(noted.map(|it| it.swap(0, SeqCst)).collect(), &[Kind::Row])
            .into_iter()
            .map(|it| it.table)
            .collect()
    }
}

fn spaces_in(tables: BTreeSet<u32>, kinds: &[Kind]) -> Vec<LockSpace> {
    if tables.is_empty() {
        return Vec::new();
    }
    let tables = tables
        .into_iter()
        .map(Oid::from)
        .filter(|it| pg::relation_kind(*it) == pg_sys::RELKIND_RELATION);
    pg::in_committed_transaction(|| {
        tables
            .flat_map(|table| kinds.iter().map(move |kind| kind.in_table(table)))
            .collect()
    })
}

pub fn is_stream(pid: i32) -> bool {
    pid != 0
        && streams::with_all(|all| all.iter().any(|it| [it.worker, it.borrower].contains(&pid)))
}

/// Names processes as the protocol does.
fn sessions(pids: Vec<i32>) -> Vec<Session> {
    let session = |pid: i32| match pid {
        0 => PREPARED,
        _ if is_stream(pid) => STREAMS,
        _ => pid,
    };
    pids.into_iter().map(session).collect()
}

/// The open transactions whose slots are `wanted`.
fn open_transactions(wanted: impl Fn(&shared::Slot) -> bool) -> impl Iterator<Item = Transaction> {
    slots().iter().enumerate().filter_map(move |(place, slot)| {
        let serial = slot.serial.load(SeqCst);
        (serial != 0 && wanted(slot)).then(|| Transaction {
            session: processes::pid_at(place),
            serial,
        })
    })
}

/// Reads `tables` first: a session sets `advisory_pid` before its transaction ends and clears `tables`, so one of the two shows it.
fn advisory_users() -> impl Iterator<Item = Transaction> {
    let table = Kind::Advisory.in_table(Oid::INVALID).hash;
    slots().iter().enumerate().filter_map(move |(place, slot)| {
        let session = processes::pid_at(place);
        let is_user = slot.tables.contains(table)
            || session != 0 && slot.advisory_pid.load(SeqCst) == session;
        is_user.then_some(Transaction {
            session,
            serial: ADVISORY_SERIAL,
        })
    })
}

fn has_prepared() -> bool {
    let holds_advisory_lock = || lock_table::advisory_locks().iter().any(|it| it.pid == 0);
    pg::may_have_prepared()
        && (!holders::prepared_users(|_| true).is_empty() || holds_advisory_lock())
}

impl Server for LocalServer {
    fn send(&mut self, to: Node, message: &Message) {
        self.links.send(to, message);
    }

    fn disconnect(&mut self, peer: Node) {
        self.links.disconnect(peer, now_ms());
    }

    fn reply(&mut self, session: Session, number: u64, reply: Reply) {
        self.answered.push((session, reply == Reply::Deadlock));
        if let Some(index) = self.slots.remove(&session) {
            let encoded = Inline::new(&postcard::to_vec(&reply).unwrap_or_default());
            slots()[index]
                .mailbox
                .with(|it| it.reply = Some((number, encoded)));
            processes::wake(index);
        }
    }

    fn visible(&self, peer: Node) -> Position {
        self.origins
            .get(&peer)
            .map_or(0, |origin| progress::visible_position(*origin))
    }

    fn received(&self, peer: Node) -> Position {
        self.received.get(&peer).copied().unwrap_or(0)
    }

    fn is_apply_failing(&self) -> bool {
        self.is_apply_failing
    }

    fn is_logging_in(&self, peer: Node) -> bool {
        self.links.is_logging_in(peer)
    }

    fn wal_end(&mut self) -> Position {
        let (end, now) = (wal::end(), now_ms());
        if now > self.unflushed.1 + FLUSH_MAX_MS {
            wal::flush(std::mem::replace(&mut self.unflushed, (end, now)).0);
        }
        // A record of a transaction that stays open would otherwise not be flushed for long, and no peer could reach this position.
        wal::flush_later(end);
        end
    }

    /// Reads `is_committing` before the positions, because a commit stores its position before it clears that flag.
    fn last_commit(&mut self, table: &Table) -> Position {
        let is_unstored = |(index, slot): (usize, &shared::Slot)| {
            slot.is_committing.load(SeqCst) && processes::xid_at(index) == 0
        };
        if pg::may_have_prepared() || slots().iter().enumerate().any(is_unstored) {
            return wal::flush(wal::end());
        }
        // The first three kinds protect data in any table: the rows that refer to a key, or whatever an application has in mind.
        let last = match Kind::of(table) {
            Kind::Reference | Kind::Table | Kind::Advisory => &shared().last_commit,
            Kind::Row | Kind::Value | Kind::Serializable => shared()
                .last_commits
                .at(LockSpace::new(table.clone()).commit_hash),
        };
        wal::flush(last.load(SeqCst).max(self.started_at))
    }

    fn holders(&mut self, row: &Rows, mode: Mode) -> Vec<Session> {
        if matches!(mode, Mode::Table(_)) {
            return sessions(self.table_locks.holders(row, mode));
        }
        let mut pids = holders::in_slots(row, mode);
        pids.extend(pg::in_committed_transaction(|| {
            holders::in_server(row, mode)
        }));
        sessions(pids)
    }

    fn block(&mut self, table: &Rows, mode: Mode) {
        if let Mode::Table(mode) = mode {
            self.table_locks.block(table, mode);
        }
    }

    fn unblock(&mut self, table: &Rows, mode: Mode) {
        self.table_locks.unblock(table, mode);
    }

    fn blocked_sessions(&mut self, table: &Rows, mode: Mode) -> Vec<Session> {
        self.table_locks.blocked(table, mode)
    }

    fn fail_blocked(&mut self, session: Session) {
        self.table_locks.fail(session);
    }

    fn note_peer_commit(&mut self, table: Option<&Table>, peer: Node) {
        if let Some(origin) = self
            .origins
            .get(&peer)
            .filter(|_| table.is_none_or(|it| Kind::of(it) == Kind::Serializable))
        {
            shared()
                .serialized_xids
                .at((*origin).into())
                .store(progress::last_xid(*origin), SeqCst);
            shared().serialized_at.store(pg::now(), SeqCst);
        }
    }

    /// Checks for prepared transactions last, because an open one may be prepared between the two checks.
    fn users(&mut self, table: &Table) -> Vec<Transaction> {
        let hash = LockSpace::new(table.clone()).hash;
        let mut users: Vec<_> = match Kind::of(table) {
            Kind::Advisory => advisory_users().collect(),
            _ => open_transactions(|slot| slot.tables.contains(hash)).collect(),
        };
        users.extend(has_prepared().then_some(Transaction {
            session: PREPARED,
            serial: 0,
        }));
        users
    }

    /// The locks without a table need no reservation, because each request for them asks all nodes.
    fn used_tables(&mut self) -> Vec<Table> {
        let locks = lock_table::relation_locks();
        let tables = locks
            .iter()
            .filter(|it| it.strongest() >= pg_sys::RowShareLock)
            .map(|it| it.object.into());
        let spaces = spaces_in(tables.collect(), &[Kind::Row, Kind::Value, Kind::Reference]);
        spaces
            .into_iter()
            .map(|it| it.table)
            .filter(|it| !self.users(it).is_empty())
            .collect()
    }

    /// Checks for prepared transactions last, because this one may have been prepared meanwhile.
    fn is_running(&self, transaction: Transaction) -> bool {
        let is_open = match transaction.serial {
            ADVISORY_SERIAL => advisory_users().any(|it| it == transaction),
            _ => open_transactions(|_| true).any(|it| it == transaction),
        };
        is_open || has_prepared()
    }

    fn local_waits(&mut self) -> Vec<(Session, Session)> {
        let waits_of = |waiter: i32| {
            let session = sessions(vec![waiter])[0];
            sessions(lock_table::blocking_pids(waiter))
                .into_iter()
                .map(move |blocker| (session, blocker))
        };
        pg::in_committed_transaction(|| {
            lock_waits::all_waiters()
                .map(|it| it.pid)
                .flat_map(waits_of)
                .collect()
        })
    }

    fn open_until(&mut self, deadline: Millis) {
        shared().open_until.store(deadline, SeqCst);
    }

    fn watch(&mut self, rows: &Rows) {
        shared()
            .watches
            .at(names::hash_of(rows))
            .fetch_add(1, SeqCst);
    }

    fn unwatch(&mut self, rows: &Rows) {
        shared()
            .watches
            .at(names::hash_of(rows))
            .fetch_sub(1, SeqCst);
    }

    fn set_usable(&mut self, scope: &Rows, is_usable: bool) {
        let hash = names::hash_of(scope);
        let (old, new) = if is_usable { (0, hash) } else { (hash, 0) };
        _ = shared()
            .usable
            .at(hash)
            .compare_exchange(old, new, SeqCst, SeqCst);
    }
}
