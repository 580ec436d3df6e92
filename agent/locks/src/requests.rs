//! The asker's side: collects the grants for a session's request, and waits for the commits of the row's earlier holders.
//!
//! A request first asks for all its rows at all granters, without waiting. If any is locked, it asks for one row after the other, and the
//! granters in the order of their numbers. So two requests for the same rows can't block each other.

use crate::message::Ask;
use crate::{
    Id, Locks, Message, Millis, Mode, Node, Position, Positions, Rows, Server, Session,
    merge_positions,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A session's request for locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Rises with each request of the session.
    pub number: u64,
    /// The rows, in an order that is the same on all nodes. A request without rows only waits until this node has caught up.
    pub rows: Vec<(Rows, Mode)>,
    /// The node that wrote their newest versions, or this one if its reservation covers them. `None` if it is unknown.
    pub author: Option<Node>,
    /// Does it wait for another transaction?
    pub waits: bool,
    /// The scopes in which the statement will probably need many more rows.
    pub bulk: Vec<Rows>,
    /// When the transaction began. Of those in a deadlock, the youngest fails.
    pub began_at: i64,
    /// The session's `deadlock_timeout`.
    pub deadlock_ms: Millis,
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The session MUST reread the row's newest version. If the grant doesn't cover that version, it releases the grant and retries.
    Granted(Granters),
    /// The row is locked, and the request doesn't wait.
    Busy,
    /// The session is the victim of a deadlock.
    Deadlock,
}

/// The nodes that have granted a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Granters {
    /// All that aren't absent.
    All,
    /// Only these nodes.
    Only(BTreeSet<Node>),
}

impl Granters {
    /// May the session lock a version of this author?
    #[must_use]
    pub fn cover(&self, author: Option<Node>) -> bool {
        match self {
            Granters::All => true,
            Granters::Only(nodes) => author.is_some_and(|author| nodes.contains(&author)),
        }
    }
}

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestState {
    /// This node is catching up after a start or a pause.
    Closed,
    /// This granter has not answered.
    Asking(Node),
    /// The commits of the row's earlier holders aren't visible yet.
    Applying,
}

pub(crate) struct Pending {
    pub(crate) request: Request,
    pub(crate) state: RequestState,
    pub(crate) since: Millis,
    /// The ID of the request's first `Ask`. The others have consecutive IDs, and each attempt gets new ones.
    id: Id,
    granters: BTreeSet<Node>,
    asks_all_nodes: bool,
    /// Additional granters, which other granters have named in their answers.
    also: BTreeSet<Node>,
    /// Has it found a row locked?
    is_contended: bool,
    /// The granter of each `Ask` so far.
    asked: Vec<Node>,
    /// The indexes in `asked` of the `Ask`s that have no answer yet.
    unanswered: BTreeSet<usize>,
    positions: Positions,
}

impl Pending {
    /// Are all `Ask`s sent at once, without waiting? Two such requests can both be refused, so it is done only if the
    /// request may wait afterwards.
    fn is_parallel(&self) -> bool {
        let round_trips = self.request.rows.len() * (self.granters.len() - 1);
        self.request.waits && !self.is_contended && round_trips > 1
    }
}

#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) pending: BTreeMap<Session, Pending>,
    /// The ID and the granters of each granted request, by its session and number.
    held: BTreeMap<(Session, u64), (Id, Vec<Node>)>,
    changed_at: Millis,
}

impl Requests {
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.held.is_empty()
    }

    /// When a wait for the streams last began; `None` if nothing waits for them.
    pub(crate) fn changed_at(&self) -> Option<Millis> {
        let polls = |it: &Pending| !matches!(it.state, RequestState::Asking(_));
        self.pending.values().any(polls).then_some(self.changed_at)
    }

    /// The session of an `Ask`, and its place in the request.
    fn find(&self, id: Id) -> Option<(Session, usize)> {
        self.pending.iter().find_map(|(session, it)| {
            let place = usize::try_from(id.checked_sub(it.id)?).ok()?;
            it.unanswered.contains(&place).then_some((*session, place))
        })
    }
}

impl<S: Server> Locks<S> {
    /// Registers a session's request. A session has at most one pending request.
    pub fn request(&mut self, session: Session, request: Request) {
        self.release(session, request.number, 0);
        if request.author != Some(self.me) {
            self.count_request(session, &request);
        }
        let pending = Pending {
            request,
            state: RequestState::Closed,
            since: self.now,
            id: 0,
            granters: BTreeSet::new(),
            asks_all_nodes: false,
            also: BTreeSet::new(),
            is_contended: false,
            asked: Vec::new(),
            unanswered: BTreeSet::new(),
            positions: Positions::new(),
        };
        self.requests.pending.insert(session, pending);
        self.requests.changed_at = self.now;
    }

    /// Cancels a session's pending request, and releases the grants of its requests numbered `first` or higher. `position` is the end of the
    /// commit, or 0 after a rollback.
    pub fn release(&mut self, session: Session, first: u64, position: Position) {
        self.deadlocked_since.remove(&session);
        if let Some(pending) = self.requests.pending.remove(&session) {
            self.send_releases(pending.id, &pending.asked, 0);
        }
        let released = self
            .requests
            .held
            .extract_if((session, first)..=(session, u64::MAX), |_, _| true);
        for (_, (id, granters)) in released.collect::<Vec<_>>() {
            self.send_releases(id, &granters, position);
        }
    }

    /// Has this session any grant?
    #[must_use]
    pub fn has_grants(&self, session: Session) -> bool {
        self.requests
            .held
            .range((session, 0)..=(session, u64::MAX))
            .next()
            .is_some()
    }

    /// The pending requests, each with its session, what it waits for, and how long it has waited.
    pub fn pending_requests(
        &self,
    ) -> impl Iterator<Item = (Session, &Request, RequestState, Millis)> {
        let pending = self.requests.pending.iter();
        pending.map(|(session, it)| (*session, &it.request, it.state, self.now - it.since))
    }

    fn send_releases(&mut self, first: Id, granters: &[Node], position: Position) {
        for (id, granter) in (first..).zip(granters) {
            self.send(*granter, Message::Release { id, position });
        }
    }

    /// Ends a pending request without a grant.
    pub(crate) fn fail_request(&mut self, session: Session, reply: Reply) {
        if let Some(pending) = self.requests.pending.remove(&session) {
            self.send_releases(pending.id, &pending.asked, 0);
            self.server.reply(session, pending.request.number, reply);
        }
    }

    /// Starts all pending requests over, because their granters may have changed or forgotten them.
    pub(crate) fn restart_requests(&mut self) {
        for session in self.requests.pending.keys().copied().collect::<Vec<_>>() {
            self.restart_request(session);
        }
    }

    fn restart_request(&mut self, session: Session) {
        if let Some(pending) = self.requests.pending.get_mut(&session) {
            let (id, asked) = (
                std::mem::take(&mut pending.id),
                std::mem::take(&mut pending.asked),
            );
            (pending.state, pending.positions) = (RequestState::Closed, Positions::new());
            pending.unanswered.clear();
            self.send_releases(id, &asked, 0);
        }
    }

    pub(crate) fn handle_grant(&mut self, id: Id, positions: &Positions, also: &[Node]) {
        let also: BTreeSet<Node> = also
            .iter()
            .copied()
            .filter(|it| self.is_present(*it))
            .collect();
        let Some((session, place)) = self.requests.find(id) else {
            return;
        };
        let Some(pending) = self.requests.pending.get_mut(&session) else {
            return;
        };
        pending.unanswered.remove(&place);
        merge_positions(&mut pending.positions, positions);
        if also.is_subset(&pending.granters) {
            self.ask_next(session);
        } else {
            pending.also.extend(also);
            self.restart_request(session);
        }
    }

    pub(crate) fn handle_busy(&mut self, id: Id) {
        let Some((session, _)) = self.requests.find(id) else {
            return;
        };
        match self.requests.pending.get_mut(&session) {
            Some(pending) if pending.request.waits => {
                pending.is_contended = true;
                self.restart_request(session);
            }
            Some(_) | None => self.fail_request(session, Reply::Busy),
        }
    }

    pub(crate) fn advance_requests(&mut self) {
        let states: Vec<_> = self
            .requests
            .pending
            .iter()
            .map(|(session, it)| (*session, it.state))
            .collect();
        for (session, state) in states {
            match state {
                RequestState::Closed if self.is_open() => self.start_request(session),
                RequestState::Applying => self.finish_request(session),
                RequestState::Closed | RequestState::Asking(_) => {}
            }
        }
    }

    /// The granters are this node, the author, and those with a reservation. Without an author to ask, they are all nodes.
    fn start_request(&mut self, session: Session) {
        let Some(mut pending) = self.requests.pending.remove(&session) else {
            return;
        };
        let Request { author, rows, .. } = &pending.request;
        let is_unknown = author.is_none_or(|author| author != self.me && !self.is_present(author));
        pending.asks_all_nodes |= is_unknown
            || rows
                .iter()
                .any(|(row, _)| self.reservations.is_doubted(&row.table));
        let mut others = if pending.asks_all_nodes {
            self.peers()
        } else {
            rows.iter()
                .flat_map(|(row, _)| self.reservations.holders_of(row))
                .collect()
        };
        others.extend(author.iter().chain(&pending.also));
        pending.granters = others
            .into_iter()
            .filter(|it| self.is_present(*it))
            .chain([self.me])
            .collect();
        pending.id = self.next_id();
        self.last_id += (rows.len() * pending.granters.len()) as Id;
        self.requests.pending.insert(session, pending);
        self.ask_next(session);
    }

    fn ask_next(&mut self, session: Session) {
        let Some(pending) = self.requests.pending.get_mut(&session) else {
            return;
        };
        let (is_parallel, count) = (pending.is_parallel(), pending.granters.len());
        let mut asks = Vec::new();
        while is_parallel || pending.unanswered.is_empty() {
            let place = pending.asked.len();
            let next = pending
                .request
                .rows
                .get(place / count)
                .zip(pending.granters.iter().nth(place % count));
            let Some(((row, mode), granter)) = next else {
                break;
            };
            let (id, waits) = (
                pending.id + place as Id,
                pending.request.waits && !is_parallel,
            );
            asks.push((
                *granter,
                Ask {
                    id,
                    session,
                    row: row.clone(),
                    mode: *mode,
                    waits,
                },
            ));
            pending.asked.push(*granter);
            pending.unanswered.insert(place);
        }
        match pending.unanswered.first() {
            Some(place) => pending.state = RequestState::Asking(pending.asked[*place]),
            None => (pending.state, self.requests.changed_at) = (RequestState::Applying, self.now),
        }
        for (granter, ask) in asks {
            self.send(granter, Message::Ask(ask));
        }
    }

    fn finish_request(&mut self, session: Session) {
        let Some(pending) = self
            .requests
            .pending
            .get(&session)
            .filter(|it| self.has_applied_all(&it.positions))
        else {
            return;
        };
        // If this node lacks a commit of an absent node, that commit may have given the row another author.
        let is_lacking = |(node, position): (&Node, &Position)| {
            *node != self.me && self.server.visible(*node) < *position
        };
        if !pending.asks_all_nodes && pending.positions.iter().any(is_lacking) {
            self.requests
                .pending
                .entry(session)
                .and_modify(|it| it.asks_all_nodes = true);
            self.restart_request(session);
        } else if let Some(pending) = self.requests.pending.remove(&session) {
            let number = pending.request.number;
            if let Some((row, _)) = pending.request.rows.first() {
                self.note_commits(&row.table, &pending.positions);
            }
            self.requests
                .held
                .insert((session, number), (pending.id, pending.asked));
            let granters = if pending.asks_all_nodes {
                Granters::All
            } else {
                Granters::Only(pending.granters)
            };
            self.server.reply(session, number, Reply::Granted(granters));
        }
    }
}
