//! The protocol of row locks that hold across nodes: see `docs/design/row-locks.md`.
//!
//! The server module runs one [`Locks`] on each node, and the simulation runs the same code in virtual time. So this crate
//! must not know PostgreSQL, sockets or the clock: it reaches them through [`Server`].

mod backlog;
mod blocks;
mod deadlock;
mod links;
mod message;
mod queues;
mod requests;
mod reservations;
mod server;
mod terms;

pub use backlog::STALL_MAX_MS;
pub use blocks::{
    Account, Block, BlockMessage, Blocks, Holding, Index, Lanes, Ledger, Need, SequenceId,
};
pub use links::{PeerState, SILENCE_MAX_MS};
pub use message::{Heartbeat, Message, Wait};
pub use requests::{Granters, Reply, Request, RequestState};
pub use server::Server;
pub use terms::*;

use std::collections::{BTreeMap, VecDeque};

/// How often waits are polled. No event signals the end of a local transaction, or the progress of a stream.
const POLL_MS: Millis = 1;

/// One node's part of the protocol.
///
/// The caller MUST call [`Locks::set_time`] before it reports events, and [`Locks::advance`] afterwards.
pub struct Locks<S> {
    /// The node's server.
    pub server: S,
    me: Node,
    now: Millis,
    last_id: Id,
    links: BTreeMap<Node, links::Link>,
    queues: queues::Queues,
    requests: requests::Requests,
    reservations: reservations::Reservations,
    /// The messages from this node to itself.
    loopback: VecDeque<Message>,
    /// Since when each session has been seen as the victim of a deadlock.
    deadlocked_since: BTreeMap<Session, Millis>,
    /// When the next heartbeats are due.
    heartbeat_at: Millis,
    /// Did the last heartbeats report nothing, so that the next ones can be skipped?
    may_skip_heartbeats: bool,
}

impl<S: Server> Locks<S> {
    /// A node that has just started. It admits no writer until it has caught up with each of these peers, or found it absent.
    pub fn new(server: S, me: Node, peers: &[Node], now: Millis) -> Locks<S> {
        let link = |peer: &Node| (*peer, links::Link::catching_up(now));
        Locks {
            server,
            me,
            now,
            last_id: 0,
            links: peers.iter().map(link).collect(),
            queues: queues::Queues::default(),
            requests: requests::Requests::default(),
            reservations: reservations::Reservations::default(),
            loopback: VecDeque::new(),
            deadlocked_since: BTreeMap::new(),
            heartbeat_at: now,
            may_skip_heartbeats: false,
        }
    }

    /// Handles a peer's message. The messages of one connection MUST arrive in order, and before those of the next connection.
    pub fn receive(&mut self, from: Node, message: Message) {
        if from != self.me && !self.note_heard(from) {
            return;
        }
        match message {
            Message::Heartbeat(heartbeat) => self.handle_heartbeat(from, heartbeat),
            Message::Sync {
                position,
                is_skipping,
                reservations,
            } => {
                self.release_all_grants(from, position);
                self.replace_reservations(from, position, reservations);
                self.handle_sync(from, position, is_skipping);
                self.restart_requests();
            }
            Message::Ask(ask) => self.enqueue(from, ask),
            Message::Granted {
                id,
                positions,
                also,
            } => self.handle_grant(id, &positions, &also),
            Message::Busy { id } => self.handle_busy(id),
            Message::Release { id, position } => self.release_grant(from, id, position),
            Message::Reserve { id, scope } => self.handle_reservation(from, id, scope),
            Message::Reserved { id, positions } => self.handle_consent(from, id, &positions),
            Message::Withdraw { id, position } => self.handle_withdrawal(from, id, position),
            Message::Blocks(_) => {}
        }
    }

    /// Advances all links, queues, requests and reservations. Returns the delay after which it MUST be called again.
    pub fn advance(&mut self) -> Millis {
        self.advance_links();
        self.note_first_syncs();
        loop {
            while let Some(message) = self.loopback.pop_front() {
                self.receive(self.me, message);
            }
            self.advance_reservations();
            self.advance_queues();
            self.advance_requests();
            if self.loopback.is_empty() {
                break;
            }
        }
        if self.now >= self.heartbeat_at {
            self.break_deadlocks();
            self.send_heartbeats();
        }
        let until_heartbeat = self.heartbeat_at.saturating_sub(self.now);
        // Polling backs off with the age of the youngest wait, so that it adds only a small fraction to that wait.
        let youngest = [
            self.queues.changed_at(),
            self.requests.changed_at(),
            self.reservations.changed_at(),
        ];
        let poll = |since: Millis| POLL_MS + self.now.saturating_sub(since) / 32;
        youngest
            .into_iter()
            .flatten()
            .map(poll)
            .fold(until_heartbeat, Millis::min)
    }

    /// Does this node hold, await and grant nothing?
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.queues.is_empty() && self.requests.is_empty() && self.reservations.is_empty()
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> Node {
        self.me
    }

    fn next_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    /// A message to a peer without a connection is lost. The next `Sync` makes up for it.
    fn send(&mut self, to: Node, message: Message) {
        if to == self.me {
            self.loopback.push_back(message);
        } else if self.links.get(&to).is_some_and(|link| link.is_connected) {
            self.server.send(to, &message);
        }
    }

    /// Is a node's commit visible here? Nobody waits for an absent node.
    fn has_applied(&self, node: Node, position: Position) -> bool {
        !self.is_present(node) || self.server.visible(node) >= position
    }

    fn has_applied_all(&self, positions: &Positions) -> bool {
        positions
            .iter()
            .all(|(node, position)| self.has_applied(*node, *position))
    }
}
