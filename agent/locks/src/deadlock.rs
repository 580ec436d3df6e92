//! Finds deadlocks that pass through other nodes or through the streams.
//!
//! While a request waits, the heartbeats carry each node's waits. Every such cycle has a pending request, or a session that waits for another
//! node's table lock. The node of the youngest one fails it.

use crate::links::{CURRENT_MS, HEARTBEAT_MS};
use crate::requests::Pending;
use crate::{Locks, Millis, Process, Reply, RequestState, STREAMS, Server, Session, Wait};
use std::collections::{BTreeMap, BTreeSet};

/// A wait may have ended by the time that its node reports it, or by the time that the report is read. A cycle that
/// outlasts both delays is real.
const CONFIRMATION_MS: Millis = 2 * CURRENT_MS;

/// Does a path lead from `start` back to it, through none of the `excluded`?
fn is_in_cycle(
    waits: &BTreeMap<Process, Vec<Process>>,
    start: Process,
    excluded: &BTreeSet<Process>,
) -> bool {
    let (mut seen, mut unvisited) = (excluded.clone(), vec![start]);
    while let Some(waiter) = unvisited.pop() {
        for blocker in waits.get(&waiter).into_iter().flatten() {
            if *blocker == start {
                return true;
            }
            unvisited.extend(seen.insert(*blocker).then_some(*blocker));
        }
    }
    false
}

impl<S: Server> Locks<S> {
    /// The waits that this node knows of: those in its queues, for its streams, and for its server's own locks.
    pub fn own_waits(&mut self) -> Vec<Wait> {
        let table_waits = self.table_waits();
        let local = |session: Session| Process {
            node: self.me,
            session,
        };
        let mut pairs = self.server.local_waits();
        let awaits_streams = |(session, it): (&Session, &Pending)| match it.state {
            RequestState::Closed | RequestState::Applying => Some((*session, STREAMS)),
            RequestState::Asking(peer) => self.is_draining(peer).then_some((*session, STREAMS)),
        };
        pairs.extend(self.requests.pending.iter().filter_map(awaits_streams));
        let waits = pairs.into_iter().map(|(waiter, blocker)| Wait {
            waiter: local(waiter),
            blocker: local(blocker),
        });
        let is_current =
            |it: &Wait| self.is_current(it.waiter.node) && self.is_current(it.blocker.node);
        waits
            .chain(
                self.queues
                    .waits()
                    .into_iter()
                    .chain(table_waits)
                    .filter(is_current),
            )
            .collect()
    }

    /// The waits of the peers' last heartbeats.
    pub fn peer_waits(&self) -> impl Iterator<Item = Wait> {
        let current = self
            .links
            .iter()
            .filter(|(peer, _)| self.is_current(**peer));
        current.flat_map(|(_, link)| link.heartbeat.waits.iter().copied())
    }

    /// The sessions whose requests have waited since the last heartbeat, with the starts of their transactions. Those that wait for
    /// a table lock count as the youngest.
    pub(crate) fn waiting_sessions(&mut self) -> Vec<(Session, i64)> {
        let blocked = self
            .table_waits()
            .into_iter()
            .map(|it| (it.waiter.session, i64::MAX));
        let waiting = self
            .requests
            .pending
            .iter()
            .filter(|(_, it)| self.now - it.since >= HEARTBEAT_MS);
        waiting
            .map(|(session, it)| (*session, it.request.began_at))
            .chain(blocked)
            .collect()
    }

    /// [`Locks::waiting_sessions`] of all nodes, as pairs of the transaction's start and the process.
    pub(crate) fn waiting_processes(&mut self) -> Vec<(i64, Process)> {
        let own = self.waiting_sessions();
        let peers = self
            .links
            .iter()
            .map(|(node, link)| (*node, &link.heartbeat.waiting));
        let all = peers.chain([(self.me, &own)]);
        all.flat_map(|(node, waiting)| {
            waiting.iter().map(move |(session, at)| {
                (
                    *at,
                    Process {
                        node,
                        session: *session,
                    },
                )
            })
        })
        .collect()
    }

    /// The waits to report in a heartbeat. Reading them locks the server's lock table, so they are omitted while no request waits.
    pub(crate) fn reported_waits(&mut self) -> Vec<Wait> {
        if self.waiting_processes().is_empty() {
            Vec::new()
        } else {
            self.own_waits()
        }
    }

    pub(crate) fn break_deadlocks(&mut self) {
        let (own, earlier) = (
            self.waiting_sessions(),
            std::mem::take(&mut self.deadlocked_since),
        );
        if own.is_empty() {
            return;
        }
        let mut waits: BTreeMap<Process, Vec<Process>> = BTreeMap::new();
        for wait in self.own_waits().into_iter().chain(self.peer_waits()) {
            waits.entry(wait.waiter).or_default().push(wait.blocker);
        }
        let (all, now) = (self.waiting_processes(), self.now);
        for (session, began_at) in own {
            let process = Process {
                node: self.me,
                session,
            };
            let younger = all
                .iter()
                .filter(|it| **it > (began_at, process))
                .map(|(_, it)| *it);
            if !is_in_cycle(&waits, process, &younger.collect()) {
                continue;
            }
            let since = earlier.get(&session).copied().unwrap_or(now);
            self.deadlocked_since.insert(session, since);
            match self.requests.pending.get(&session) {
                _ if now - since < CONFIRMATION_MS => {}
                Some(pending) if now - pending.since < pending.request.deadlock_ms => {}
                Some(_) => self.fail_request(session, Reply::Deadlock),
                None => self.server.fail_blocked(session),
            }
        }
    }
}
