//! Reservations: a node becomes a granter of many rows, and then need not ask their authors.
//!
//! A reservation adds a granter, and blocks nobody. So taking and withdrawing one can't be part of a deadlock.

use crate::{
    Id, Locks, Message, Millis, Mode, Node, Position, Positions, Request, Rows, Server, Session,
    Table, Transaction, merge_positions,
};
use std::collections::{BTreeMap, BTreeSet};

/// This node reserves a scope after this many requests for others' rows in it. A scope is a value of the key's first column, or a table.
const REQUESTS_FOR_VALUE: u32 = 16;
const REQUESTS_FOR_TABLE: u32 = 64;

/// The maximum numbers of scopes whose requests are counted, and of this node's reservations.
const COUNTED_MAX: usize = 10_000;
const RESERVED_MAX: usize = 1_000;

/// A reservation lasts this long, so that unused ones don't add up. A node that still needs it takes it again.
const LIFETIME_MS: Millis = 60_000;

/// After another node has needed a reserved row, the scope stays unreserved for this long. The time doubles with each repetition.
const BACKOFF_MS: Millis = 1_000;

enum OwnState {
    /// The peers that have not consented, and the commits of those that have.
    Announced(BTreeSet<Node>, Positions),
    Usable,
    /// Being withdrawn, once these transactions, which may rely on it, have ended.
    Draining(Vec<Transaction>),
}

struct OwnReservation {
    scope: Rows,
    state: OwnState,
    since: Millis,
    /// Is it withdrawn as soon as all peers have consented? See [`Locks::note_conflict`].
    is_transient: bool,
    /// A transaction that needs many of the rows. While it runs, other nodes' requests don't end the reservation.
    kept_for: Option<Transaction>,
}

enum ForeignState {
    /// The consent waits for these local transactions, which may have locked rows without asking the reservation's holder.
    Unanswered(Vec<Transaction>),
    Answered,
    /// The reservation still applies until the holder's commit at this position is visible.
    Withdrawn(Position),
}

struct ForeignReservation {
    holder: Node,
    id: Id,
    scope: Rows,
    state: ForeignState,
}

#[derive(Default)]
pub(crate) struct Reservations {
    own: BTreeMap<Id, OwnReservation>,
    foreign: Vec<ForeignReservation>,
    /// The tables whose requests go to all nodes.
    doubted: BTreeSet<Table>,
    counts: BTreeMap<Rows, u32>,
    /// For each scope, the end of its backoff, and that backoff's length.
    backoffs: BTreeMap<Rows, (Millis, Millis)>,
    changed_at: Millis,
}

impl Reservations {
    pub(crate) fn is_empty(&self) -> bool {
        self.own.is_empty() && self.foreign.is_empty() && self.doubted.is_empty()
    }

    /// When a wait last began; `None` if nothing waits.
    pub(crate) fn changed_at(&self) -> Option<Millis> {
        let waits = self
            .own
            .values()
            .any(|it| !matches!(it.state, OwnState::Usable))
            || self
                .foreign
                .iter()
                .any(|it| !matches!(it.state, ForeignState::Answered));
        waits.then_some(self.changed_at)
    }

    /// The peers that have reserved this row.
    pub(crate) fn holders_of(&self, row: &Rows) -> impl Iterator<Item = Node> {
        self.foreign
            .iter()
            .filter(|it| it.scope.contains(row))
            .map(|it| it.holder)
    }

    pub(crate) fn is_doubted(&self, table: &Table) -> bool {
        self.doubted.contains(table)
    }

    /// The tables in which a peer has reservations.
    pub(crate) fn tables_of(&self, peer: Node) -> impl Iterator<Item = Table> {
        self.foreign
            .iter()
            .filter(move |it| it.holder == peer)
            .map(|it| it.scope.table.clone())
    }

    fn is_in_backoff(&self, scope: &Rows, now: Millis) -> bool {
        self.backoffs
            .get(scope)
            .is_some_and(|(until, _)| now < *until)
    }

    fn active(&mut self, scope: &Rows) -> Option<&mut OwnReservation> {
        let mut own = self.own.values_mut();
        own.find(|it| it.scope == *scope && !matches!(it.state, OwnState::Draining(_)))
    }
}

impl<S: Server> Locks<S> {
    /// Stops trusting the authors of a table's rows until all peers have consented to a transient reservation of the table.
    pub(crate) fn doubt_authors(&mut self, table: Table) {
        // Consents that have already arrived may predate the cause of this doubt.
        let is_stale = |it: &OwnReservation| it.is_transient && it.scope.table == table;
        for id in self
            .reservations
            .own
            .iter()
            .filter(|(_, it)| is_stale(it))
            .map(|(id, _)| *id)
            .collect::<Vec<_>>()
        {
            self.drain(id);
        }
        self.note_conflict(table);
    }

    /// Call it when an apply worker has found a concurrent write. Two nodes then each regard themselves as the row's author, and would keep
    /// writing it without asking for as long as both write it often.
    pub fn note_conflict(&mut self, table: Table) {
        if self.reservations.doubted.insert(table.clone()) {
            self.server.watch(&Rows::of_table(table));
        }
    }

    /// Takes note of a request for other nodes' rows, which may lead to a reservation.
    pub(crate) fn count_request(&mut self, session: Session, request: &Request) {
        for (row, mode) in &request.rows {
            if !matches!(mode, Mode::Table(_)) && !request.bulk.iter().any(|it| it.contains(row)) {
                self.count_row(row);
            }
        }
        for scope in &request.bulk {
            self.reserve_for(session, scope.clone());
        }
    }

    /// Reserves a scope for a session's transaction, even during a backoff. An existing reservation of a peer takes precedence.
    fn reserve_for(&mut self, session: Session, scope: Rows) {
        let all = &mut self.reservations;
        let is_in_backoff = all.is_in_backoff(&scope, self.now);
        let is_taken = all
            .foreign
            .iter()
            .any(|it| it.scope.contains(&scope) || is_in_backoff && scope.contains(&it.scope));
        if !is_taken && all.active(&scope).is_none() && all.own.len() < RESERVED_MAX {
            self.reserve(scope.clone(), false);
        }
        if let Some(own) = self.reservations.active(&scope) {
            own.kept_for = self
                .server
                .users(&scope.table)
                .into_iter()
                .find(|it| it.session == session);
        }
    }

    /// Reserves the narrowest scope that has had many requests.
    fn count_row(&mut self, row: &Rows) {
        let (all, now) = (&mut self.reservations, self.now);
        if all.counts.len() > COUNTED_MAX {
            all.counts.clear();
        }
        let is_due = |scope: &Rows| {
            let count = all.counts.entry(scope.clone()).or_default();
            *count = count.saturating_add(1);
            *count
                >= if scope.key.is_empty() {
                    REQUESTS_FOR_TABLE
                } else {
                    REQUESTS_FOR_VALUE
                }
        };
        let Some(scope) = row.scopes().find(is_due) else {
            return;
        };
        if !all.is_in_backoff(&scope, now)
            && all.active(&scope).is_none()
            && all.own.len() < RESERVED_MAX
        {
            self.reserve(scope, false);
        }
    }

    /// Ends the reservations that cover a row that another node asks for, so that it doesn't keep paying a round trip for its own rows.
    pub(crate) fn yield_reservations(&mut self, asker: Node, row: &Rows) {
        // Two reservations of the same rows would make both nodes ask for each.
        let has_reserved = self.reservations.holders_of(row).any(|it| it == asker);
        let yields = |it: &OwnReservation| {
            let is_kept =
                || !has_reserved && it.kept_for.is_some_and(|it| self.server.is_running(it));
            it.scope.contains(row)
                && !is_kept()
                && !it.is_transient
                && !matches!(it.state, OwnState::Draining(_))
        };
        let own = self.reservations.own.iter().filter(|(_, it)| yields(it));
        for (id, scope) in own
            .map(|(id, it)| (*id, it.scope.clone()))
            .collect::<Vec<_>>()
        {
            let (until, length) = self.reservations.backoffs.entry(scope).or_default();
            *length = (2 * *length).clamp(BACKOFF_MS, LIFETIME_MS);
            *until = self.now + *length;
            self.drain(id);
        }
    }

    /// Returns reservations that cover all locks of the open transactions, and that end with those transactions.
    pub(crate) fn reserve_used_tables(&mut self) -> Vec<(Id, Rows)> {
        for id in self.reservations.own.keys().copied().collect::<Vec<_>>() {
            self.drain(id);
        }
        for table in self.server.used_tables() {
            let state = OwnState::Draining(self.server.users(&table));
            self.insert_own(Rows::of_table(table), state, true);
        }
        self.reservations
            .own
            .iter()
            .map(|(id, it)| (*id, it.scope.clone()))
            .collect()
    }

    fn insert_own(&mut self, scope: Rows, state: OwnState, is_transient: bool) -> Id {
        let (id, since) = (self.next_id(), self.now);
        self.reservations.own.insert(
            id,
            OwnReservation {
                scope,
                state,
                since,
                is_transient,
                kept_for: None,
            },
        );
        self.reservations.changed_at = since;
        id
    }

    fn reserve(&mut self, scope: Rows, is_transient: bool) {
        let peers: BTreeSet<Node> = self
            .peers()
            .into_iter()
            .filter(|it| self.is_present(*it))
            .collect();
        let id = self.insert_own(
            scope.clone(),
            OwnState::Announced(peers.clone(), Positions::new()),
            is_transient,
        );
        for peer in peers {
            self.send(
                peer,
                Message::Reserve {
                    id,
                    scope: scope.clone(),
                },
            );
        }
    }

    /// Begins to withdraw a reservation. It becomes unusable before the table's users are read, so later transactions can't rely on it.
    fn drain(&mut self, id: Id) {
        let own = self.reservations.own.get_mut(&id);
        if let Some(own) = own.filter(|it| !matches!(it.state, OwnState::Draining(_))) {
            let mut users = Vec::new();
            if matches!(own.state, OwnState::Usable) {
                self.server.set_usable(&own.scope, false);
                users = self.server.users(&own.scope.table);
            }
            own.state = OwnState::Draining(users);
            self.reservations.counts.remove(&own.scope);
            self.reservations.changed_at = self.now;
        }
    }

    pub(crate) fn handle_consent(&mut self, from: Node, id: Id, theirs: &Positions) {
        if let Some(OwnState::Announced(peers, positions)) =
            self.reservations.own.get_mut(&id).map(|it| &mut it.state)
        {
            peers.remove(&from);
            merge_positions(positions, theirs);
            self.reservations.changed_at = self.now;
        }
    }

    /// The watch begins before the table's users are read, so any transaction that isn't among them sees the watch.
    pub(crate) fn handle_reservation(&mut self, holder: Node, id: Id, scope: Rows) {
        self.server.watch(&scope);
        let state = ForeignState::Unanswered(self.server.users(&scope.table));
        self.reservations.foreign.push(ForeignReservation {
            holder,
            id,
            scope,
            state,
        });
        self.reservations.changed_at = self.now;
    }

    pub(crate) fn handle_withdrawal(&mut self, from: Node, id: Id, position: Position) {
        for it in self
            .reservations
            .foreign
            .iter_mut()
            .filter(|it| (it.holder, it.id) == (from, id))
        {
            if !matches!(it.state, ForeignState::Withdrawn(_)) {
                it.state = ForeignState::Withdrawn(position);
            }
        }
        self.reservations.changed_at = self.now;
    }

    /// Withdraws all reservations of a peer at this position, and takes these instead.
    pub(crate) fn replace_reservations(
        &mut self,
        peer: Node,
        position: Position,
        new: Vec<(Id, Rows)>,
    ) {
        for it in self
            .reservations
            .foreign
            .iter_mut()
            .filter(|it| it.holder == peer)
        {
            it.state = ForeignState::Withdrawn(position);
        }
        for (id, scope) in new {
            self.server.watch(&scope);
            self.reservations.foreign.push(ForeignReservation {
                holder: peer,
                id,
                scope,
                state: ForeignState::Answered,
            });
        }
        self.reservations.changed_at = self.now;
    }

    /// Cancels the consents that are still owed to a peer. On its next connection the peer may use their IDs for other reservations.
    pub(crate) fn cancel_consents(&mut self, peer: Node) {
        for it in self
            .reservations
            .foreign
            .iter_mut()
            .filter(|it| it.holder == peer)
        {
            if matches!(it.state, ForeignState::Unanswered(_)) {
                it.state = ForeignState::Answered;
            }
        }
    }

    pub(crate) fn advance_reservations(&mut self) {
        let now = self.now;
        self.reservations
            .backoffs
            .retain(|_, (until, _)| now < *until + LIFETIME_MS);
        for scope in self
            .reservations
            .doubted
            .clone()
            .into_iter()
            .map(Rows::of_table)
        {
            let is_announced = |it: &OwnReservation| {
                it.scope == scope && it.is_transient && matches!(it.state, OwnState::Announced(..))
            };
            if !self.reservations.own.values().any(is_announced) {
                self.reserve(scope, true);
            }
        }
        for id in self.reservations.own.keys().copied().collect::<Vec<_>>() {
            self.advance_own(id);
        }
        let mut foreign = std::mem::take(&mut self.reservations.foreign);
        foreign.retain_mut(|it| self.advance_foreign(it));
        self.reservations.foreign = foreign;
    }

    fn have_ended(&self, transactions: &[Transaction]) -> bool {
        !transactions.iter().any(|it| self.server.is_running(*it))
    }

    fn advance_own(&mut self, id: Id) {
        let Some(own) = self.reservations.own.get(&id) else {
            return;
        };
        match &own.state {
            OwnState::Announced(peers, positions) => {
                if peers.iter().any(|it| self.is_present(*it)) || !self.has_applied_all(positions) {
                    return;
                }
                let (scope, is_transient, positions) =
                    (own.scope.clone(), own.is_transient, positions.clone());
                self.note_commits(&scope.table, &positions);
                if is_transient {
                    self.reservations.doubted.remove(&scope.table);
                    self.server.unwatch(&scope);
                    self.drain(id);
                } else if let Some(own) = self.reservations.own.get_mut(&id) {
                    own.state = OwnState::Usable;
                    self.server.set_usable(&own.scope, true);
                }
            }
            OwnState::Usable if self.now - own.since >= LIFETIME_MS => self.drain(id),
            OwnState::Draining(users) if self.have_ended(users) => {
                let position = self.server.last_commit(&own.scope.table);
                self.reservations.own.remove(&id);
                for peer in self.peers() {
                    self.send(peer, Message::Withdraw { id, position });
                }
            }
            OwnState::Usable | OwnState::Draining(_) => {}
        }
    }

    /// Returns whether the reservation is kept.
    fn advance_foreign(&mut self, it: &mut ForeignReservation) -> bool {
        match &it.state {
            ForeignState::Unanswered(users) if self.may_grant() && self.have_ended(users) => {
                let positions = self.earlier_commits(&it.scope.table);
                self.send(
                    it.holder,
                    Message::Reserved {
                        id: it.id,
                        positions,
                    },
                );
                it.state = ForeignState::Answered;
                true
            }
            ForeignState::Withdrawn(position) if self.has_applied(it.holder, *position) => {
                self.note_commit(&it.scope.table, it.holder, *position);
                self.server.unwatch(&it.scope);
                false
            }
            ForeignState::Unanswered(_) | ForeignState::Answered | ForeignState::Withdrawn(_) => {
                true
            }
        }
    }
}
