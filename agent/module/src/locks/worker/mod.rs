//! The lock worker: one process that runs the protocol for all sessions. Whoever needs it starts it.

mod channel;
mod holders;
mod ledger;
mod links;
mod members;
mod server;
mod table_locks;

use super::report::Traffic;
use super::shared::{is_worker_ready, shared, slots};
use super::{now_ms, report};
use crate::pg::sockets::Waiter;
use crate::pg::{self, background_worker, processes, wal};
use channel::Event;
use members::Members;
use pgaa_locks::{Blocks, Locks, Message, Millis, PeerState, Request, Server, Session};
use pgrx::{PgSqlErrorCode, ereport, pg_guard, pg_sys};
use server::LocalServer;
use std::ffi::c_int;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::atomic::Ordering::SeqCst;

pub const ENTRY_POINT: &str = "pgaa_locks_main";

/// The interval between two attempts to start it.
const START_MS: Millis = 200;

/// No event signals that a stream waits for a table lock, so the worker polls at this interval while it holds one.
const PASS_MS: Millis = 2;

/// The timeout for starting the worker. Parallel queries free their worker slots within this time, or else the server has too few.
const START_MAX_MS: Millis = 30_000;

/// Starts a worker in the current database, unless one runs or is starting.
pub fn start_unless_running() {
    let (shared, now) = (shared(), now_ms());
    let is_due = |at: Millis| (now >= at + START_MS).then_some(now);
    if shared.worker.load(SeqCst) == 0
        && shared.started_at.try_update(SeqCst, SeqCst, is_due).is_ok()
    {
        background_worker::start_once("pgaa lock worker", ENTRY_POINT, pg::database_oid().into());
    }
}

/// Waits until the lock worker is ready. Shared memory then has this node's number.
pub fn await_start() {
    let mut deadline = None;
    while !is_worker_ready() {
        start_unless_running();
        if now_ms() > *deadline.get_or_insert_with(|| now_ms() + START_MAX_MS) {
            let detail = "Raise max_worker_processes, or see the server's log for another cause.";
            ereport!(
                ERROR,
                PgSqlErrorCode::ERRCODE_CONFIGURATION_LIMIT_EXCEEDED,
                "pgaa's lock worker can't be started",
                detail
            );
        }
        pg::await_latch(2, pg_sys::PG_WAIT_EXTENSION);
    }
}

pub fn socket_address(socket: u64) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("pgaa-locks-{socket:016x}"))
}

#[pg_guard]
#[unsafe(no_mangle)]
pub extern "C-unwind" fn pgaa_locks_main(database: pg_sys::Datum) {
    if shared()
        .worker
        .compare_exchange(0, std::process::id().cast_signed(), SeqCst, SeqCst)
        .is_err()
    {
        return;
    }
    pg::before_exit(on_exit);
    pg::reloads::watch_reloads();
    background_worker::initialise((database.value() as u32).into());
    pg::set_parameter(
        c"synchronous_commit",
        c"off",
        pg_sys::GucAction::GUC_ACTION_SET,
    );
    if let Err(error) = Worker::start().map(Worker::run) {
        pgrx::warning!("pgaa's lock worker can't listen: {error}");
    }
}

extern "C-unwind" fn on_exit(_code: c_int, _argument: pg_sys::Datum) {
    let shared = shared();
    shared.open_until.store(0, SeqCst);
    shared
        .usable
        .all()
        .iter()
        .for_each(|it| it.store(0, SeqCst));
    pg::lock_queue::release_all();
    shared.worker_place.store(0, SeqCst);
    shared.worker.store(0, SeqCst);
}

struct Worker {
    locks: Locks<LocalServer>,
    blocks: Blocks<ledger::Asker>,
    members: Members,
    traffic: Traffic,
    /// The session that has last made a request from each slot.
    sessions: Vec<Session>,
}

impl Worker {
    fn start() -> io::Result<Worker> {
        // The name is random, so that no other process can bind it first.
        let (shared, socket) = (shared(), RandomState::new().hash_one(()));
        let listener = UnixListener::bind_addr(&socket_address(socket)?)?;
        listener.set_nonblocking(true)?;
        let members = Members::read(now_ms());
        shared
            .watches
            .all()
            .iter()
            .for_each(|it| it.store(0, SeqCst));
        shared.node.store(members.me, SeqCst);
        shared.socket.store(socket, SeqCst);
        shared.generation.fetch_add(1, SeqCst);
        let locks = Locks::new(
            LocalServer::new(members.me, listener),
            members.me,
            &members.nodes(),
            now_ms(),
        );
        let mut worker = Worker {
            locks,
            blocks: Blocks::default(),
            members,
            traffic: Traffic::default(),
            sessions: vec![0; slots().len()],
        };
        worker.locks.server.follow_members(&worker.members);
        worker.note_absence();
        shared
            .worker_place
            .store(processes::own_place() + 1, SeqCst);
        Ok(worker)
    }

    /// Returns when this node's number changes, as after a resynchronisation, or when this turns out not to be the mesh's database.
    fn run(mut self) {
        let mut waiter = Waiter::default();
        while super::may_be_mesh_database() && self.members.me == self.locks.node() {
            let pause = self.run_once();
            if self.locks.server.links.take_new_sockets() {
                waiter.forget();
            }
            waiter.wait(self.locks.server.links.interests(), pause.max(1));
            pgrx::check_for_interrupts();
            pg::reloads::reload_if_asked();
        }
    }

    /// Returns how long it may sleep.
    fn run_once(&mut self) -> Millis {
        let now = now_ms();
        self.locks.set_time(now);
        let is_reachable = |peer| self.locks.server.links.is_reachable(peer, now);
        let is_present = |peer| self.locks.is_present(peer);
        if self.members.refresh(now, is_reachable, is_present) {
            self.locks
                .set_peers(&self.members.nodes(), shared().has_writers.load(SeqCst));
            self.locks.server.follow_members(&self.members);
        }
        for (peer, event) in self.locks.server.links.poll(now) {
            match event {
                Event::Connected => {
                    self.locks.connected(peer);
                    self.blocks.connected(peer);
                }
                Event::Message(Message::Blocks(message)) => self.blocks.receive(peer, message),
                Event::Message(message) => self.locks.receive(peer, message),
                Event::Disconnected => self.locks.disconnected(peer),
            }
        }
        self.read_mail(now);
        for table in self.locks.server.take_conflicts() {
            self.locks.note_conflict(table);
        }
        let pause = self.locks.advance();
        let is_served = self.serve_sequences(now);
        self.locks.server.links.flush();
        for (session, is_deadlock) in self.locks.server.answered.drain(..) {
            self.traffic.note_reply(session, is_deadlock, now);
        }
        self.note_absence();
        report::answer(&mut self.locks, &self.traffic);
        let table_locks = &self.locks.server.table_locks;
        table_locks.let_replication_pass();
        if table_locks.is_empty() && is_served {
            pause
        } else {
            pause.min(PASS_MS)
        }
    }

    /// Advances the protocol of sequence blocks. Returns false if it must be retried, because lanes are changing hands.
    fn serve_sequences(&mut self, now: Millis) -> bool {
        let peers = self.locks.answering_peers();
        if !self.blocks.has_work(&peers) {
            return true;
        }
        let Some(outbox) = ledger::advance(&mut self.blocks, (self.members.me, &peers), now) else {
            return false;
        };
        for (peer, message) in outbox {
            self.locks.server.send(peer, &Message::Blocks(message));
        }
        true
    }

    fn read_mail(&mut self, now: Millis) {
        for (index, slot) in slots().iter().enumerate() {
            if !slot.has_mail.load(SeqCst) || !slot.has_mail.swap(false, SeqCst) {
                continue;
            }
            let (release, is_prepared, request, need) = slot.mailbox.with(|it| {
                (
                    it.release.take(),
                    std::mem::take(&mut it.is_prepared),
                    it.request.take(),
                    it.need.take(),
                )
            });
            if let Some((number, need)) = need {
                self.blocks.ask((index, number), need);
            }
            let session = self.sessions[index];
            if is_prepared && self.locks.has_grants(session) {
                self.locks.reserve_held_rows();
            }
            if let Some((first, position)) = release {
                self.traffic.note_reply(session, false, now);
                self.locks.release(session, first, wal::flush(position));
            }
            if let Some((session, bytes)) = request
                && let Ok(request) = postcard::from_bytes::<Request>(bytes.get())
            {
                self.sessions[index] = session;
                self.locks.server.slots.insert(session, index);
                self.traffic
                    .note_request(session, &request, self.locks.node(), now);
                self.traffic
                    .note_home(&request, slots()[index].home.load(SeqCst));
                self.locks.request(session, request);
            }
        }
    }

    fn note_absence(&mut self) {
        self.locks
            .peer_states()
            .for_each(|(peer, state)| self.traffic.note_peer(peer, state));
        if self
            .locks
            .peer_states()
            .any(|(_, state)| state != PeerState::Present)
        {
            shared().absence_ended_at.store(i64::MAX, SeqCst);
        } else if shared().absence_ended_at.load(SeqCst) == i64::MAX {
            shared().absence_ended_at.store(pg::now(), SeqCst);
        }
    }
}
