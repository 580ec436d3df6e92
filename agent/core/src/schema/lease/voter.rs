//! A member's grants of the schema lease. One lease at a time, and none while a node joins.
//!
//! The shell stores [`Voter::durable`] before it answers. After a restart a grant counts for its full duration
//! again, so that renewals need not be stored.

use super::{Announcement, Denial, GRANT, RequestKind, SchemaRequest, SchemaResponse, Term};
use crate::ids::NodeId;
use crate::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that waits asks again within this time, or waits no more.
const WAITS: Duration = Duration::from_secs(2);

/// A joiner that was denied tries again within this time.
const JOINER_WAITS: Duration = Duration::from_secs(5);

/// A voter's persistent state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Granted {
    /// The newest lease that was granted here.
    pub term: Term,
    /// The holder, until the lease is released or expires.
    pub holder: Option<NodeId>,
    /// The last lease that each node may have held with this member's grant. Two majorities have a member in
    /// common, so the next holder learns of every earlier lease.
    #[serde(default)]
    pub leases: BTreeMap<NodeId, Term>,
    /// The greatest announcement that came with a granted request.
    #[serde(default)]
    pub announcement: Option<Announcement>,
}

/// The other inputs of an answer.
#[derive(Debug, Clone, Copy)]
pub struct VoterContext<'a> {
    /// The node that joins with this member's help.
    pub joiner: Option<NodeId>,
    /// The members that have joined, as far as is known here.
    pub members: &'a BTreeSet<NodeId>,
    /// Does the own server answer, and has every earlier lease of this node ended?
    pub able: bool,
}

/// A member.
#[derive(Debug, Clone)]
pub struct Voter {
    granted: Granted,
    /// When it was granted, and when the grant runs out.
    since: Mono,
    until: Mono,
    /// The waiting nodes, each with its last lease and the time of its request.
    waiting: BTreeMap<NodeId, (Term, Mono)>,
    /// The newest term that each node has returned. A request that its return has overtaken is outdated.
    returned: BTreeMap<NodeId, Term>,
    /// The joiner that was denied because of the lease, and when.
    joiner: Option<(NodeId, Mono)>,
    /// The last lease that this member has held itself.
    last: Term,
}

impl Voter {
    /// A member that starts, with what it had stored.
    #[must_use]
    pub fn start(granted: Granted, now: Mono) -> Voter {
        Voter {
            granted,
            since: now,
            until: now.plus(GRANT),
            waiting: BTreeMap::new(),
            returned: BTreeMap::new(),
            joiner: None,
            last: Term(0),
        }
    }

    /// Notes the last lease of this node. Must follow each step of the client, before the next answer is given.
    pub fn note_last(&mut self, last: Term) {
        self.last = last;
    }

    /// What it has granted.
    #[must_use]
    pub fn granted(&self) -> &Granted {
        &self.granted
    }

    /// The state that must be stored before an answer is sent. Its announcement covers the whole term, so only a term's first commit
    /// waits for the disk.
    #[must_use]
    pub fn durable(&self) -> Granted {
        let cover = |last: Announcement| Announcement {
            change: u64::MAX,
            is_concurrent: true,
            ..last
        };
        Granted {
            announcement: self.granted.announcement.map(cover),
            ..self.granted.clone()
        }
    }

    /// The holder of this member's grant.
    #[must_use]
    pub fn holder(&self, now: Mono) -> Option<NodeId> {
        self.granted.holder.filter(|_| now < self.until)
    }

    /// The holder, and the grant's remaining time.
    #[must_use]
    pub fn current_grant(&self, now: Mono) -> Option<(NodeId, Duration)> {
        self.holder(now)
            .map(|holder| (holder, now.since(self.since)))
    }

    /// Does anybody but `holder` wait for the lease, or for its end?
    #[must_use]
    pub fn is_awaited(&self, holder: NodeId, now: Mono) -> bool {
        let mut waiting = self.waiting.iter();
        let others = |(node, (_, sent_at)): (&NodeId, &(Term, Mono))| {
            *node != holder && now.since(*sent_at) < WAITS
        };
        waiting.any(others) || self.waiting_joiner(now).is_some()
    }

    fn waiting_joiner(&self, now: Mono) -> Option<NodeId> {
        let fresh = |(_, sent_at): &(NodeId, Mono)| now.since(*sent_at) < JOINER_WAITS;
        self.joiner.filter(fresh).map(|(joiner, _)| joiner)
    }

    /// May a joiner have this member's help? Not while the schema may change.
    pub fn admit_joiner(&mut self, joiner: NodeId, now: Mono) -> Result<(), NodeId> {
        match self.holder(now) {
            Some(holder) => {
                self.joiner = Some((joiner, now));
                Err(holder)
            }
            None => {
                self.joiner = None;
                Ok(())
            }
        }
    }

    /// Answers `from`.
    pub fn answer(
        &mut self,
        from: NodeId,
        request: &SchemaRequest,
        around: &VoterContext<'_>,
        now: Mono,
    ) -> SchemaResponse {
        let denial = match request.kind {
            RequestKind::Return { ended } => {
                self.take_back(from, request, ended, now);
                None
            }
            RequestKind::Take => {
                self.waiting.insert(from, (request.last, now));
                self.waiting
                    .retain(|_, (_, sent_at)| now.since(*sent_at) < WAITS);
                self.decide(from, request, around, now).err()
            }
            RequestKind::Keep => {
                self.waiting.remove(&from);
                self.decide(from, request, around, now).err()
            }
        };
        SchemaResponse {
            denial,
            newest: self.newest_for(from),
            last: self.last,
            leases: self.granted.leases.values().copied().collect(),
            awaited: self.is_awaited(from, now),
            announcement: self.granted.announcement,
        }
    }

    /// The term that a request of this node must exceed.
    fn newest_for(&self, node: NodeId) -> Term {
        let returned = self.returned.get(&node).copied();
        self.granted.term.max(returned.unwrap_or_default())
    }

    fn decide(
        &mut self,
        from: NodeId,
        request: &SchemaRequest,
        around: &VoterContext<'_>,
        now: Mono,
    ) -> Result<(), Denial> {
        let own = self.granted.term == request.term && self.granted.holder == Some(from);
        if !around.able {
            return Err(Denial::Unable);
        }
        if let Some(joiner) = around.joiner {
            return Err(Denial::Joins(joiner));
        }
        if let Some(unknown) = around.members.difference(&request.known).next() {
            return Err(Denial::Unknown(*unknown));
        }
        if let Some(holder) = self.holder(now).filter(|holder| *holder != from) {
            return Err(Denial::Held(holder));
        }
        if request.kind == RequestKind::Take {
            self.is_next_in_queue(from, request.last, now)?;
        }
        if !own && request.term <= self.newest_for(from) {
            return Err(Denial::Outdated);
        }
        if !own {
            self.since = now;
        }
        self.granted.term = request.term;
        self.granted.holder = Some(from);
        self.granted
            .leases
            .retain(|node, _| request.known.contains(node));
        self.granted.leases.insert(from, request.term);
        self.granted.announcement = self.granted.announcement.max(request.announcement);
        self.until = now.plus(GRANT);
        Ok(())
    }

    /// Does nobody who waits go before this node?
    fn is_next_in_queue(&self, from: NodeId, last: Term, now: Mono) -> Result<(), Denial> {
        if let Some(joiner) = self.waiting_joiner(now) {
            return Err(Denial::Joins(joiner));
        }
        let waiting = self.waiting.iter();
        let first = waiting.map(|(node, (last, _))| (*last, *node)).min();
        match first.filter(|first| *first < (last, from)) {
            Some((_, other)) => Err(Denial::Waits(other)),
            None => Ok(()),
        }
    }

    fn take_back(&mut self, from: NodeId, request: &SchemaRequest, ended: bool, now: Mono) {
        let term = request.term;
        // A lease that was never held gets no end mark.
        if let Some(lease) = self.granted.leases.get_mut(&from)
            && *lease <= term
        {
            *lease = request.last;
        }
        if ended {
            self.waiting.remove(&from);
        }
        let returned = self.returned.entry(from).or_default();
        *returned = term.max(*returned);
        if self.granted.term <= term && self.granted.holder == Some(from) {
            self.granted.holder = None;
        }
        // If failed attempts raised the term too, they would outdate every request of the node whose turn it is.
        if ended && self.granted.term < term && self.holder(now).is_none() {
            self.granted.term = term;
            self.granted.holder = None;
        }
    }
}
