//! The state of one founding node, and the level-triggered step that moves it.
//!
//! Everything is decided again from what is known at each [`Founding::tick`]; only what can't be
//! taken back is kept in [`StoredFounding`].

use super::address_book::FoundingBook;
use super::candidacy::Candidacy;
use super::outbox::SentMessage;
use super::{Ballot, DataHeld, Hello, Request, Response};
use crate::cluster::roster::Decree;
use crate::ids::{ClusterId, Name, NodeId};
use crate::policy::{FoundingSet, Policy};
use crate::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use uuid::Uuid;

/// The state that survives a crash. The shell writes it where [`FoundingStep::persist`] or [`Founding::answer_request`]
/// says so.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoredFounding {
    /// The highest ballot seen of each candidate; an older one is refused.
    #[serde(default)]
    pub seen: BTreeMap<NodeId, Ballot>,
    /// This node's promise to a candidate.
    #[serde(default)]
    pub promise: Option<Promise>,
    /// The founding this node obeys; minted by itself when it is the founder.
    #[serde(default)]
    pub decree: Option<Decree>,
}

/// A promise that was given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// The candidate that holds the promise.
    pub candidate: NodeId,
    /// The ballot of its candidacy.
    pub ballot: Ballot,
    /// The candidate's name.
    pub name: Name,
    /// Where the candidate is reached.
    pub at: SocketAddr,
}

/// A question to be asked, on a connection of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundingQuestion {
    /// Where.
    pub to: SocketAddr,
    /// The expected node; another one may answer.
    pub node: Option<NodeId>,
    /// The request to send.
    pub request: Request,
}

/// The actions that follow a tick.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[must_use]
pub struct FoundingStep {
    /// [`Founding::durable`] has changed and must be on disk before anything else happens: before
    /// `asks` are sent, and before [`Founding::stage`] is acted upon; then call
    /// [`Founding::note_saved`]. If it can't be written, do nothing of all that: the next step says so
    /// again.
    pub persist: bool,
    /// Questions to ask. Each must end in [`Founding::note_answered`] or [`Founding::note_unanswered`];
    /// one that ends in neither is asked again after 3 s.
    pub requests: Vec<FoundingQuestion>,
}

/// The founding protocol as one node lives it.
#[derive(Debug, Clone)]
pub struct Founding {
    pub(super) me: Hello,
    pub(super) set: FoundingSet,
    /// May only a node with a restored database found the cluster?
    pub(super) restores: bool,
    pub(super) ancestors: Vec<ClusterId>,
    pub(super) durable: StoredFounding,
    pub(super) book: FoundingBook,
    pub(super) resolved: Option<Vec<SocketAddr>>,
    pub(super) answering: BTreeSet<SocketAddr>,
    pub(super) candidacy: Option<Candidacy>,
    pub(super) started: Option<Mono>,
    pub(super) round: u64,
    pub(super) accepted: BTreeSet<NodeId>,
    /// Has `durable` changed since it was written?
    pub(super) unsaved: bool,
    pub(super) posted: BTreeMap<NodeId, SentMessage>,
}

impl Founding {
    /// Picks up where the durable state says. `me.generation` must be higher than at any earlier start, which voids the
    /// ballots of earlier runs.
    #[must_use]
    pub fn restore(me: Hello, policy: &Policy, durable: StoredFounding) -> Founding {
        let resolved = match &policy.founding_set {
            FoundingSet::Addresses(addresses) => Some(addresses.clone()),
            FoundingSet::Any => None,
        };
        Founding {
            me: Hello {
                cluster_name: policy.cluster_name.clone(),
                expect: policy.expect,
                ..me
            },
            set: policy.founding_set.clone(),
            restores: policy.backup.restores,
            ancestors: Vec::new(),
            durable,
            book: FoundingBook::default(),
            resolved,
            answering: BTreeSet::new(),
            candidacy: None,
            started: None,
            round: 0,
            accepted: BTreeSet::new(),
            unsaved: false,
            posted: BTreeMap::new(),
        }
    }

    /// Updates this node's own facts: data and system identifier once PostgreSQL answers, another address, `cluster`
    /// once it is durably enrolled. The node, the generation, the cluster's name and `bootstrap_expect` stay what they
    /// were.
    pub fn set_me(&mut self, hello: Hello) {
        self.me = Hello {
            node: self.me.node,
            generation: self.me.generation,
            cluster_name: self.me.cluster_name.clone(),
            expect: self.me.expect,
            ..hello
        };
    }

    /// Tells which meshes this node's database was restored from.
    pub fn set_ancestors(&mut self, ancestors: Vec<ClusterId>) {
        self.ancestors = ancestors;
    }

    /// Sets whether the mesh is founded from a backup. With `restore.target_time = "auto"`, that depends on the
    /// repository.
    pub fn set_restores(&mut self, restores: bool) {
        self.restores = restores;
    }

    /// Is this node the candidate, and has to restore the backup first?
    #[must_use]
    pub fn has_to_restore(&self) -> bool {
        self.candidacy.is_some() && self.lacks_backup(&self.me)
    }

    /// Would the cluster be empty with this founder, although it is to be restored?
    pub(super) fn lacks_backup(&self, founder: &Hello) -> bool {
        self.restores && founder.data != DataHeld::Rows
    }

    /// Updates the seeds' addresses. A static founding set is what it is.
    pub fn set_resolved(&mut self, seeds: Vec<SocketAddr>) {
        match &self.set {
            FoundingSet::Any => self.resolved = Some(seeds),
            FoundingSet::Addresses(_) => {}
        }
    }

    /// The seeds' current addresses, which may change.
    #[must_use]
    pub fn resolved(&self) -> &[SocketAddr] {
        self.resolved.as_deref().unwrap_or_default()
    }

    /// Tells where members of this node's cluster answer now, by whatever way. A machine at such an address can't have
    /// been reinstalled: a member has no reason to say hello there, and the token that a hello takes may have expired
    /// long ago.
    pub fn set_answering(&mut self, members: BTreeSet<SocketAddr>) {
        self.answering = members;
    }

    /// Is a seed at this address?
    #[must_use]
    pub fn is_seed(&self, address: IpAddr) -> bool {
        let mut seeds = self.resolved.iter().flatten();
        seeds.any(|seed| seed.ip().to_canonical() == address)
    }

    /// The state that must be on disk.
    #[must_use]
    pub fn durable(&self) -> &StoredFounding {
        &self.durable
    }

    /// [`Founding::durable`] is on disk.
    pub fn note_saved(&mut self) {
        self.unsaved = false;
    }

    /// This node's current hello.
    #[must_use]
    pub fn hello(&self) -> Hello {
        let mut hello = self.me.clone();
        hello.cluster = self.cluster();
        hello.promised = self
            .durable
            .promise
            .as_ref()
            .map(|p| (p.candidate, p.ballot));
        self.book.add_known(&mut hello.known);
        hello
    }

    /// Reevaluates the state, and returns the actions. `uuids` mints random UUIDs.
    pub fn tick(&mut self, now: Mono, uuids: &mut dyn FnMut() -> Uuid) -> FoundingStep {
        self.started.get_or_insert(now);
        self.book.expire(now);
        self.reconsider_candidacy(now);
        self.mint_decree(uuids);
        let mut requests = self.due_hellos(now);
        requests.extend(self.due_requests(now));
        FoundingStep {
            persist: self.unsaved,
            requests,
        }
    }

    /// An answer came. `from` is who gave it, as the connection proved.
    pub fn note_answered(
        &mut self,
        now: Mono,
        request: &FoundingQuestion,
        from: NodeId,
        response: Response,
    ) {
        if let Some(posted) = self.posted.get_mut(&request.node.unwrap_or(from)) {
            posted.pending = false;
        }
        match (&request.request, response) {
            (Request::Hello(_), Response::Hello(hello)) => {
                self.book.note_answered(now, request.to, from);
                self.book.observe(now, &self.me, from, &hello);
            }
            // It is there, and can't say yet what it is.
            (Request::Hello(_), Response::PromiseHeld { reason, .. }) => {
                self.book.note_unanswered(now, request.to, &reason);
            }
            (Request::AskPromise { ballot: asked, .. }, Response::Promised { ballot }) => {
                let current = self.candidacy.as_mut().filter(|c| c.ballot == ballot);
                if let Some(candidacy) = current.filter(|_| *asked == ballot) {
                    candidacy.refusals.remove(&from);
                    candidacy.granted.insert(from);
                }
            }
            (Request::AskPromise { ballot, .. }, Response::PromiseHeld { holder, reason }) => {
                let current = self.candidacy.as_mut().filter(|c| c.ballot == *ballot);
                if let Some(candidacy) = current.filter(|c| !c.granted.contains(&from)) {
                    candidacy.refusals.insert(from, (holder, reason));
                }
            }
            (Request::ReleasePromise { .. }, Response::Released) => {
                self.book.promise_is_over(from);
            }
            (Request::Decree(_), Response::Accepted) => {
                self.accepted.insert(from);
            }
            (Request::Decree(_), Response::PromiseHeld { reason, .. }) => {
                self.book.refused_decree(from, reason);
            }
            // Answers to something else: the peer is broken or of another version.
            (
                Request::Hello(_)
                | Request::AskPromise { .. }
                | Request::ReleasePromise { .. }
                | Request::Decree(_),
                Response::Hello(_)
                | Response::Promised { .. }
                | Response::PromiseHeld { .. }
                | Response::Released
                | Response::Accepted,
            ) => {}
        }
    }

    /// Notes that an agent has refused the request, for example because of its token.
    pub fn note_refused(&mut self, now: Mono, request: &FoundingQuestion, why: &str) {
        self.note_unanswered(now, request, why);
        if matches!(request.request, Request::Hello(_)) {
            self.book.mark_refused(request.to);
        }
    }

    /// No answer came; `why` is for people.
    pub fn note_unanswered(&mut self, now: Mono, request: &FoundingQuestion, why: &str) {
        match (&request.request, request.node) {
            (Request::Hello(_), _) => self.book.note_unanswered(now, request.to, why),
            (_, Some(node)) => {
                if let Some(posted) = self.posted.get_mut(&node) {
                    posted.pending = false;
                }
            }
            (_, None) => {}
        }
    }

    pub(super) fn set_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let mine = self.me.endpoints.grpc;
        self.resolved
            .iter()
            .flatten()
            .copied()
            .filter(move |at| *at != mine)
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.me
            .cluster
            .or(self.durable.decree.as_ref().map(|decree| decree.cluster))
    }

    pub(super) fn name_of(&self, node: NodeId) -> String {
        if node == self.me.node {
            return format!("this node ({})", self.me.name);
        }
        self.book.name_of(node)
    }
}
