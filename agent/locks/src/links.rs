//! Decides which peers are absent, and when this node has caught up after a start or a pause.
//!
//! Absence is a state of a pair of nodes. It follows from silence alone, never from a request that takes long.

use crate::backlog::Backlog;
use crate::{Heartbeat, Locks, Message, Millis, Node, Position, STALL_MAX_MS, Server};
use std::collections::{BTreeMap, BTreeSet};

/// The interval between two heartbeats. An idle node skips every other one.
pub(crate) const HEARTBEAT_MS: Millis = 250;

/// A peer's reports count as current for this long: one heartbeat interval, plus jitter.
pub(crate) const CURRENT_MS: Millis = 400;

/// A peer that is silent for this long is absent, unless a login to it is in progress or its last commits are being applied.
pub const SILENCE_MAX_MS: Millis = 2_500;

/// If this node has not run for this long, its peers may count it as absent. The margin to [`SILENCE_MAX_MS`] covers a
/// heartbeat's interval and its latency.
const PAUSE_MAX_MS: Millis = 1_500;

/// An absence ends when both nodes lag by less than this. Earlier, each request would wait for the backlog.
const LAG_MAX_MS: Millis = 1_000;

/// A node that has caught up waits this long for a peer to ask it again. It exceeds the time that the peer has to resume its stream.
const RETURN_MAX_MS: Millis = 2 * STALL_MAX_MS;

/// How a node treats a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// This node has started or resumed, and admits no writer until it has the peer's commits.
    CatchingUp,
    /// Locks hold between the two.
    Present,
    /// This node locks rows without asking the peer.
    Absent,
    /// This node asks the peer again, but may lack commits that the peer has made without asking.
    Returning,
}

pub(crate) struct Link {
    state: PeerState,
    pub(crate) is_connected: bool,
    heard_at: Millis,
    /// Have the peer's grants been dropped, with no connection since?
    is_forgotten: bool,
    backlog: Backlog,
    /// The position of the peer's last `Sync`, and whether the peer then still counted this node as absent.
    synced: Option<(Position, bool)>,
    /// The peer's last heartbeat on this connection.
    pub(crate) heartbeat: Heartbeat,
    /// A position of the peer that isn't visible yet, and when it was reported.
    awaited: Option<(Position, Millis)>,
    /// Since when this node has lagged by less than [`LAG_MAX_MS`].
    near_since: Option<Millis>,
}

impl Link {
    pub(crate) fn catching_up(now: Millis) -> Link {
        Link {
            state: PeerState::CatchingUp,
            is_connected: false,
            heard_at: now,
            is_forgotten: false,
            backlog: Backlog::default(),
            synced: None,
            heartbeat: Heartbeat::default(),
            awaited: None,
            near_since: None,
        }
    }

    fn measure_lag(&mut self, visible: Position, now: Millis) {
        let Some((position, since)) = self.awaited else {
            return;
        };
        if now - since > LAG_MAX_MS {
            self.near_since = None;
        } else if visible >= position {
            self.near_since.get_or_insert(now);
        }
        self.awaited.take_if(|_| visible >= position);
    }

    /// Does either of the two lock rows without asking the other?
    fn is_apart(&self) -> bool {
        self.state == PeerState::Absent
            || self.state == PeerState::Returning && self.synced.is_some_and(|(_, skips)| skips)
    }

    /// Is the peer silent, with nothing left to wait for?
    fn is_gone(&mut self, peer: Node, server: &impl Server, now: Millis) -> bool {
        let is_awaited = self
            .backlog
            .is_pending(self.heard_at, server.is_apply_failing(), now)
            || server.is_logging_in(peer);
        now - self.heard_at > SILENCE_MAX_MS && (self.state == PeerState::Absent || !is_awaited)
    }

    fn next_state(&self, visible: Position, now: Millis) -> PeerState {
        let has_all = self
            .synced
            .is_some_and(|(position, is_skipping)| !is_skipping && visible >= position);
        // A peer that can't apply this node's commits keeps counting it as absent, so this node must not wait for that to end.
        let is_still_skipped = self.synced.is_some_and(|(position, _)| visible >= position)
            && self
                .near_since
                .is_some_and(|since| now - since > RETURN_MAX_MS);
        let are_near = self.near_since.is_some() && self.heartbeat.is_near;
        match self.state {
            PeerState::CatchingUp | PeerState::Returning if has_all => PeerState::Present,
            PeerState::CatchingUp if is_still_skipped => PeerState::Returning,
            PeerState::Absent if are_near => PeerState::Returning,
            unchanged @ (PeerState::CatchingUp
            | PeerState::Present
            | PeerState::Absent
            | PeerState::Returning) => unchanged,
        }
    }
}

impl<S: Server> Locks<S> {
    /// Sets the clock. After a pause, this node is like one that has just started, except that an absence simply continues.
    pub fn set_time(&mut self, now: Millis) {
        let has_paused = now.saturating_sub(self.now) >= PAUSE_MAX_MS;
        self.now = self.now.max(now);
        if has_paused {
            for peer in self.peers() {
                if let Some(link) = self.links.get_mut(&peer) {
                    link.heard_at = now;
                    if !link.is_apart() {
                        link.state = PeerState::CatchingUp;
                    }
                }
                self.drop_connection(peer);
            }
            self.restart_requests();
        }
    }

    /// Updates the set of peers. Once this node `has_writers`, a new peer starts as absent, so that the writers don't wait for it.
    pub fn set_peers(&mut self, peers: &[Node], has_writers: bool) {
        for gone in self.peers().into_iter().filter(|it| !peers.contains(it)) {
            self.drop_connection(gone);
            self.links.remove(&gone);
            self.forget_peer(gone);
        }
        for peer in peers {
            let state = if has_writers {
                PeerState::Absent
            } else {
                PeerState::CatchingUp
            };
            self.links.entry(*peer).or_insert(Link {
                state,
                ..Link::catching_up(self.now)
            });
        }
    }

    /// Replaces all grants of this node with reservations, which last while a transaction uses their table. A prepared transaction
    /// needs that, because it has no session that could release a grant.
    pub fn reserve_held_rows(&mut self) {
        for peer in self.peers() {
            self.send_sync(peer);
        }
    }

    /// A connection to a peer has begun, and replaces any earlier one.
    pub fn connected(&mut self, peer: Node) {
        self.disconnected(peer);
        if let Some(link) = self.links.get_mut(&peer) {
            (link.is_connected, link.is_forgotten, link.heard_at) = (true, false, self.now);
            self.send_sync(peer);
            (self.heartbeat_at, self.may_skip_heartbeats) = (self.now, false);
        }
    }

    /// The connection to a peer has ended. The peer keeps its grants until its next `Sync`, or until it is absent.
    pub fn disconnected(&mut self, peer: Node) {
        if let Some(link) = self.links.get_mut(&peer) {
            *link = Link {
                state: link.state,
                heard_at: link.heard_at,
                is_forgotten: link.is_forgotten,
                backlog: link.backlog,
                ..Link::catching_up(self.now)
            };
            self.drop_queued(peer);
            self.cancel_consents(peer);
        }
    }

    /// How this node treats each peer.
    pub fn peer_states(&self) -> impl Iterator<Item = (Node, PeerState)> {
        self.links.iter().map(|(peer, link)| (*peer, link.state))
    }

    /// All peers, and whether each is connected or may soon be.
    #[must_use]
    pub fn answering_peers(&self) -> BTreeMap<Node, bool> {
        let answers = |link: &Link| link.is_connected || link.state != PeerState::Absent;
        self.links
            .iter()
            .map(|(peer, link)| (*peer, answers(link)))
            .collect()
    }

    pub(crate) fn peers(&self) -> Vec<Node> {
        self.links.keys().copied().collect()
    }

    /// Does this node ask that peer for locks?
    #[must_use]
    pub fn is_present(&self, peer: Node) -> bool {
        self.links
            .get(&peer)
            .is_some_and(|link| link.state != PeerState::Absent)
    }

    /// Is this node's view of that node's requests and waits up to date, that is, at most [`CURRENT_MS`] old?
    pub(crate) fn is_current(&self, node: Node) -> bool {
        node == self.me
            || self
                .links
                .get(&node)
                .is_some_and(|link| link.is_connected && self.now - link.heard_at <= CURRENT_MS)
    }

    /// Has that node been silent for so long that only its last commits delay its absence?
    pub(crate) fn is_draining(&self, node: Node) -> bool {
        self.links.get(&node).is_some_and(|link| {
            self.now - link.heard_at > SILENCE_MAX_MS && !self.server.is_logging_in(node)
        })
    }

    /// May sessions of this node lock rows?
    pub(crate) fn is_open(&self) -> bool {
        self.links
            .values()
            .all(|link| link.state != PeerState::CatchingUp)
    }

    /// Does this node know all locks that its peers hold? A restart loses their grants, until each has sent a `Sync`.
    pub(crate) fn may_grant(&self) -> bool {
        self.links
            .values()
            .all(|link| link.state != PeerState::CatchingUp || link.synced.is_some())
    }

    /// Records that the peer has just been heard. Returns false if it has no connection.
    pub(crate) fn note_heard(&mut self, peer: Node) -> bool {
        let link = self.links.get_mut(&peer).filter(|link| link.is_connected);
        link.map(|link| link.heard_at = self.now).is_some()
    }

    pub(crate) fn handle_heartbeat(&mut self, from: Node, heartbeat: Heartbeat) {
        if let Some(link) = self.links.get_mut(&from) {
            link.awaited.get_or_insert((heartbeat.position, self.now));
            link.backlog.announced = heartbeat.position;
            link.heartbeat = heartbeat;
        }
    }

    pub(crate) fn handle_sync(&mut self, from: Node, position: Position, is_skipping: bool) {
        if let Some(link) = self.links.get_mut(&from) {
            link.synced = Some((position, is_skipping));
            if link.state == PeerState::Present
                && (is_skipping || self.server.visible(from) < position)
            {
                link.state = PeerState::Returning;
            }
        }
    }

    pub(crate) fn advance_links(&mut self) {
        for peer in self.peers() {
            let (visible, now) = (self.server.visible(peer), self.now);
            let Some(link) = self.links.get_mut(&peer) else {
                continue;
            };
            link.measure_lag(visible, now);
            link.backlog
                .track((self.server.received(peer), visible), now);
            let is_gone = link.is_gone(peer, &self.server, now);
            let state = if is_gone {
                PeerState::Absent
            } else {
                link.next_state(visible, now)
            };
            let was_absent = std::mem::replace(&mut link.state, state) == PeerState::Absent;
            if is_gone && !std::mem::replace(&mut link.is_forgotten, true) {
                self.drop_connection(peer);
                self.forget_peer(peer);
            } else if was_absent && state != PeerState::Absent {
                self.send_sync(peer);
            }
        }
        self.server.open_until(if self.is_open() {
            self.now + PAUSE_MAX_MS
        } else {
            0
        });
    }

    pub(crate) fn send_heartbeats(&mut self) {
        // If this call is late, skipping a heartbeat too could make the peers count this node as absent.
        let is_punctual = self.now < self.heartbeat_at + HEARTBEAT_MS;
        self.heartbeat_at = self.now + HEARTBEAT_MS;
        let is_quiet = self.is_idle()
            && self.peer_states().all(|(_, it)| it == PeerState::Present)
            && self.waiting_processes().is_empty();
        let skips = is_quiet && is_punctual && self.may_skip_heartbeats;
        self.may_skip_heartbeats = is_quiet && !skips;
        if skips {
            return;
        }
        let (position, waiting, waits) = (
            self.server.wal_end(),
            self.waiting_sessions(),
            self.reported_waits(),
        );
        for peer in self.peers() {
            let is_near = self
                .links
                .get(&peer)
                .is_some_and(|link| link.near_since.is_some());
            let heartbeat = Heartbeat {
                position,
                is_near,
                waiting: waiting.clone(),
                waits: waits.clone(),
            };
            self.send(peer, Message::Heartbeat(heartbeat));
        }
    }

    /// The order matters: a transaction that has ended before the tables are read is covered by the position.
    fn send_sync(&mut self, peer: Node) {
        let reservations = self.reserve_used_tables();
        let (position, is_skipping) = (self.server.wal_end(), !self.is_present(peer));
        self.send(
            peer,
            Message::Sync {
                position,
                is_skipping,
                reservations,
            },
        );
        self.restart_requests();
    }

    fn drop_connection(&mut self, peer: Node) {
        self.server.disconnect(peer);
        self.disconnected(peer);
    }

    /// Drops a peer's grants and reservations. The authors in its tables become doubtful, because a third node may have received the peer's
    /// last commits, and then have written those rows itself.
    fn forget_peer(&mut self, peer: Node) {
        for table in self
            .queues
            .tables_of(peer)
            .chain(self.reservations.tables_of(peer))
            .collect::<BTreeSet<_>>()
        {
            self.doubt_authors(table);
        }
        self.release_all_grants(peer, 0);
        self.replace_reservations(peer, 0, Vec::new());
        self.restart_requests();
    }
}
