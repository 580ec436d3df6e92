//! This server, as the protocol needs it.

use super::holders;
use super::links::Links;
use super::members::Members;
use crate::locks::shared::{self, shared, slots};
use crate::locks::{names, now_ms};
use crate::mesh::progress;
use crate::mesh::streams::{self, Inline};
use crate::pg::lock_table::{self, RelationLock};
use crate::pg::{self, lock_waits, processes, wal};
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

/// A disk that completes no write for this long hangs. The worker then hangs too, so that its peers find this node absent.
const FLUSH_MAX_MS: Millis = 5_000;

pub struct LocalServer {
    pub links: Links,
    /// The slot of each session with a pending request.
    pub slots: BTreeMap<Session, usize>,
    /// The sessions that have got a reply, and whether that was a deadlock.
    pub answered: Vec<(Session, bool)>,
    origins: BTreeMap<Node, u16>,
    /// Behind all commits before the worker's start.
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
            origins: BTreeMap::new(),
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
        table_names(noted.map(|it| it.swap(0, SeqCst).into()).collect())
    }
}

fn table_names(tables: Vec<Oid>) -> Vec<Table> {
    if tables.is_empty() {
        return Vec::new();
    }
    pg::in_committed_transaction(|| {
        tables
            .into_iter()
            .filter(|it| pg::relation_kind(*it) == pg_sys::RELKIND_RELATION)
            .map(names::table_name)
            .collect()
    })
}

/// Names processes as the protocol does.
fn sessions(pids: Vec<i32>) -> Vec<Session> {
    let session = |pid: i32| match pid {
        0 => PREPARED,
        _ if streams::with_all(|all| {
            all.iter().any(|it| [it.worker, it.borrower].contains(&pid))
        }) =>
        {
            STREAMS
        }
        _ => pid,
    };
    pids.into_iter().map(session).collect()
}

fn open_transactions() -> impl Iterator<Item = Transaction> {
    let serials = slots().iter().map(|it| it.serial.load(SeqCst)).enumerate();
    serials
        .filter(|(_, serial)| *serial != 0)
        .map(|(index, serial)| Transaction {
            session: processes::pid_at(index),
            serial,
        })
}

/// The transactions that have locked a table which is `wanted`, and have its intent lock. A prepared one has no slot.
fn table_users(wanted: impl Fn(Oid) -> bool) -> Vec<(Oid, Transaction)> {
    let places: BTreeMap<i32, usize> = (0..slots().len())
        .map(|place| (processes::pid_at(place), place))
        .collect();
    let user = |it: RelationLock| {
        if it.pid == 0 {
            return Some((
                it.relation,
                Transaction {
                    session: PREPARED,
                    serial: 0,
                },
            ));
        }
        let slot = &slots()[*places.get(&it.pid)?];
        let transaction = Transaction {
            session: it.pid,
            serial: slot.serial.load(SeqCst),
        };
        (transaction.serial != 0
            && slot.has_bit(
                shared::with_mode(names::intent_of(it.relation).hash, Mode::Share),
                true,
            ))
        .then_some((it.relation, transaction))
    };
    let locks = lock_table::relation_locks().into_iter();
    pg::in_committed_transaction(|| {
        locks
            .filter(|it| it.held >= pg_sys::RowShareLock && wanted(it.relation))
            .filter_map(user)
            .collect()
    })
}

impl Server for LocalServer {
    fn send(&mut self, to: Node, message: &Message) {
        self.links.send(to, message);
    }

    fn disconnect(&mut self, peer: Node) {
        self.links.disconnect(peer);
    }

    fn reply(&mut self, session: Session, number: u64, reply: Reply) {
        self.answered.push((session, reply == Reply::Deadlock));
        if let Some(index) = self.slots.remove(&session) {
            let encoded = Inline::new(&postcard::to_stdvec(&reply).unwrap_or_default());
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

    fn wal_end(&mut self) -> Position {
        let (end, now) = (wal::end(), now_ms());
        if now > self.unflushed.1 + FLUSH_MAX_MS {
            wal::flush(std::mem::replace(&mut self.unflushed, (end, now)).0);
        }
        // A record of a transaction that stays open would otherwise not be flushed for long, and no peer could reach this position.
        wal::flush_later(end);
        end
    }

    /// In this order: a commit stores its position before it clears its flag.
    fn last_commit(&mut self, table: &Table) -> Position {
        let is_unstored = |(index, slot): (usize, &shared::Slot)| {
            slot.is_committing.load(SeqCst) && processes::xid_at(index) == 0
        };
        if pg::may_have_prepared() || slots().iter().enumerate().any(is_unstored) {
            return wal::flush(wal::end());
        }
        let hash = names::hash_of(&Rows::of_table(table.clone()));
        wal::flush(
            shared()
                .last_commits
                .at(hash)
                .load(SeqCst)
                .max(self.started_at),
        )
    }

    fn holders(&mut self, row: &Rows, mode: Mode) -> Vec<Session> {
        let mut pids = holders::in_slots(row, mode);
        pids.extend(pg::in_committed_transaction(|| holders::in_heap(row, mode)));
        sessions(pids)
    }

    fn users(&mut self, table: &Table) -> Vec<Transaction> {
        let oid = pg::in_committed_transaction(|| names::find_table(table));
        table_users(|it| it == oid)
            .into_iter()
            .map(|(_, user)| user)
            .collect()
    }

    fn used_tables(&mut self) -> Vec<Table> {
        let tables: BTreeSet<u32> = table_users(|_| true)
            .into_iter()
            .map(|(table, _)| table.into())
            .collect();
        table_names(tables.into_iter().map(Oid::from).collect())
    }

    /// In this order: it may have been prepared meanwhile.
    fn is_running(&self, transaction: Transaction) -> bool {
        open_transactions().any(|it| it == transaction)
            || pg::may_have_prepared() && lock_table::relation_locks().iter().any(|it| it.pid == 0)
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
