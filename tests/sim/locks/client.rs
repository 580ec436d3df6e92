//! A session, which locks rows as the server module's wrapper of the heap does.

use super::server::{Model, row_name};
use pgaa_locks::{Granters, Locks, Millis, Mode, Position, Reply, Request, Rows, Session};
use std::collections::VecDeque;

const DEADLOCK_MS: Millis = 1_000;

/// What a step has come to.
pub enum Outcome {
    Waits,
    /// It may take the local lock now.
    Locks(usize, Mode),
    Commits,
    Busy,
    Deadlock,
}

#[derive(Default)]
pub struct Client {
    pub session: Session,
    /// The rows that its transaction has yet to lock; `None` between transactions.
    pub plan: Option<VecDeque<(usize, Mode)>>,
    pub waits: bool,
    pub began_at: Millis,
    pub sleeps_until: Millis,
    /// How many requests it has made.
    pub requests: u64,
    pub is_asking: bool,
    pub grant: Option<Granters>,
    pub reservations: Vec<Rows>,
}

impl Client {
    pub fn step(&mut self, locks: &mut Locks<Model>, now: Millis) -> Outcome {
        let Some((row, mode)) = self.plan.as_ref().and_then(|plan| plan.front().copied()) else {
            return Outcome::Commits;
        };
        if self.is_asking {
            match locks
                .server
                .replies
                .remove(&self.session)
                .filter(|(number, _)| *number == self.requests)
            {
                None => return Outcome::Waits,
                Some((_, Reply::Busy)) => return Outcome::Busy,
                Some((_, Reply::Deadlock)) => return Outcome::Deadlock,
                Some((_, Reply::Granted(granters))) => {
                    (self.is_asking, self.grant) = (false, Some(granters))
                }
            }
        }
        if !locks.server.entering.contains_key(&self.session) && !self.enter(locks, row, mode, now)
        {
            return Outcome::Waits;
        }
        locks.server.entering.insert(self.session, (row, mode));
        if locks
            .server
            .conflicting(row, mode)
            .any(|it| it.session != self.session)
        {
            return if self.waits {
                Outcome::Waits
            } else {
                Outcome::Busy
            };
        }
        locks.server.entering.remove(&self.session);
        self.grant = None;
        self.plan.as_mut().and_then(VecDeque::pop_front);
        Outcome::Locks(row, mode)
    }

    /// Returns whether it may lock the row's newest version. Otherwise it has made a request.
    fn enter(&mut self, locks: &mut Locks<Model>, row: usize, mode: Mode, now: Millis) -> bool {
        let (server, name) = (&mut locks.server, row_name(row));
        server.used.insert((self.session, name.table.clone()));
        self.reservations
            .extend(name.scopes().filter(|it| server.usable.contains(it)));
        let is_reserved = self.reservations.iter().any(|it| it.contains(&name));
        let author = if is_reserved {
            Some(server.me)
        } else {
            server.author(row).filter(|_| mode > Mode::KeyShare)
        };
        let is_held = server.row_locks.iter().any(|it| {
            (it.session, it.row) == (self.session, row) && it.mode >= mode.max(Mode::Share)
        });
        let is_free = author == Some(server.me)
            && now < server.open_until
            && !server.watches.iter().any(|it| it.contains(&name));
        match self.grant.take() {
            Some(grant) if grant.cover(author) => self.grant = Some(grant),
            Some(_) => locks.release(self.session, self.requests, 0),
            None => {}
        }
        if is_held || is_free || self.grant.is_some() {
            return true;
        }
        (self.requests, self.is_asking) = (self.requests + 1, true);
        let began_at = self.began_at.cast_signed();
        let is_bulk = self.plan.as_ref().is_some_and(|plan| plan.len() > 2);
        let request = Request {
            number: self.requests,
            bulk: name
                .scopes()
                .skip(row % 2)
                .take(usize::from(is_bulk))
                .collect(),
            rows: vec![(name, mode)],
            author,
            waits: self.waits,
            began_at,
            deadlock_ms: DEADLOCK_MS,
        };
        locks.request(self.session, request);
        false
    }

    /// Ends its transaction at this position, or rolls it back with 0.
    pub fn end(&mut self, locks: &mut Locks<Model>, position: Position) {
        let (server, session) = (&mut locks.server, self.session);
        for (_, table) in server
            .used
            .extract_if(.., |(it, _)| *it == session)
            .filter(|_| position > 0)
        {
            server.last_commits.insert(table, position);
        }
        server.row_locks.retain(|it| it.session != session);
        server.entering.remove(&session);
        server.serials.remove(&session);
        locks.release(session, 0, position);
        *self = Client {
            session,
            requests: self.requests,
            ..Client::default()
        };
    }
}
