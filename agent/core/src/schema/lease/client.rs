//! Decides when a node requests, keeps and releases the schema lease.
//!
//! The shell passes in its observations, carries out each [`LeaseAction`], and calls again at
//! [`LeaseClient::next_wake`].

use super::arrival::{awaited_author, unsent_author};
use super::{Announcement, Denial, HOLD, RequestKind, SchemaRequest, SchemaResponse, Term};
use crate::deadline::{Backoff, Patience};
use crate::ids::{NodeId, Ordinal};
use crate::quorum::majority_of;
use crate::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The interval between two renewals.
const RENEWAL: Duration = Duration::from_secs(2);

/// The lease is kept for so long after its last use: the next transaction of a migration finds it.
const KEPT: Duration = Duration::from_secs(2);

/// How long the answers to a question are awaited, at first and at most. A later grant would expire before its renewal.
const ROUND: Duration = Duration::from_secs(1);
const ROUND_MAX: Duration = Duration::from_secs(4);

/// How long transactions keep their work and their locks while the lease is expired.
const LAPSE_MAX: Duration = Duration::from_secs(300);

/// How long a node that has a majority waits for the end marks of earlier leases. It keeps others
/// from the lease meanwhile.
const MARK_WAIT: Duration = Duration::from_secs(1);

/// The interval between two questions while others have the lease.
const RETRY: Backoff = Backoff {
    min: Duration::from_millis(20),
    max: Duration::from_millis(320),
};

/// The interval at which the database is polled: while the lease is used, while another node waits for it, and while an
/// end mark is awaited.
const POLL_PERIOD: Duration = Duration::from_millis(500);
const POLL_AWAITED: Duration = Duration::from_millis(20);
const POLL_MARK: Duration = Duration::from_millis(5);

/// While another node waits, the holder keeps the lease for a turn, unless its migration pauses before that.
const TURN: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);

/// The lease's state in the local database.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseObservation {
    /// Does a transaction wait for the lease?
    pub waiting: bool,
    /// Has a transaction used the lease since the last observation?
    pub used: bool,
    /// The newest end mark of each followed member. All of that member's earlier changes have arrived.
    pub marks: BTreeMap<Ordinal, Term>,
    /// The number of each node's newest change that is here. Only known while a transaction waits.
    pub changes: BTreeMap<NodeId, u64>,
}

/// The members.
#[derive(Debug, Clone, Copy)]
pub struct LeaseVoters<'a> {
    /// This node's ordinal.
    pub ordinal: Ordinal,
    /// All that have joined, this node among them.
    pub members: &'a BTreeSet<NodeId>,
    /// The members that an operator has waived.
    pub without: &'a BTreeSet<NodeId>,
    /// The others whose changes this node applies, now or when they are back.
    pub followed: &'a BTreeMap<NodeId, Ordinal>,
    /// The followed members that are up: only their end marks are awaited.
    pub reachable: &'a BTreeMap<NodeId, Ordinal>,
    /// The newest lease that this node has granted as a member.
    pub newest: Term,
    /// Does another node wait, as this node's own vote shows?
    pub awaited: bool,
}

impl LeaseVoters<'_> {
    /// The request that a majority must grant before a transaction commits.
    #[must_use]
    pub fn announce(&self, announcement: Announcement) -> SchemaRequest {
        SchemaRequest {
            kind: RequestKind::Keep,
            term: announcement.term,
            last: announcement.term,
            known: self.members.clone(),
            announcement: Some(announcement),
        }
    }

    /// Are the members that `agrees` selects a majority?
    pub fn has_majority(&self, agrees: impl Fn(&NodeId) -> bool) -> bool {
        self.counted_voters().filter(|it| agrees(it)).count() >= self.majority()
    }

    pub(super) fn counted_voters(&self) -> impl Iterator<Item = &NodeId> {
        self.members.difference(self.without)
    }

    fn majority(&self) -> usize {
        majority_of(self.counted_voters().count())
    }
}

/// An action for the shell, which performs them in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseAction {
    /// Ask all members, this node among them.
    Request(SchemaRequest),
    /// Let transactions use the lease until then. Repeated for each renewal.
    Open {
        /// The lease's term.
        term: Term,
        /// The expiry.
        until: Mono,
    },
    /// Wait a moment until no transaction uses the lease, close it, and write its end mark. Answered by
    /// [`LeaseClient::note_ended`] or [`LeaseClient::still_used`].
    End {
        /// The lease's term.
        term: Term,
        /// Has it run out? Then the sessions that use it are ended first.
        lost: bool,
    },
}

/// Why this node does not get the lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseObstacle {
    /// This node joins the mesh.
    Joins(NodeId),
    /// This node has the lease, or gets it first.
    Held(NodeId),
    /// These members don't answer, or can't vote; with them it would be a majority.
    Missing {
        /// The missing members.
        missing: BTreeSet<NodeId>,
        /// How many must agree.
        needed: usize,
        /// The number of voters.
        of: usize,
    },
    /// Changes of this node, under its last lease, have not arrived yet.
    Behind(NodeId),
    /// The named node is unreachable, and may have committed a change that no other node has.
    Unsent(NodeId),
}

#[derive(Debug, Clone)]
struct HeldLease {
    term: Term,
    /// When each member was asked for the grant that it has given last.
    grants: BTreeMap<NodeId, Mono>,
    /// The earliest expiry. A change of the voters doesn't shorten a lease that was valid.
    least: Mono,
    /// After a restart the agent waits until then for the members' answers before it ends the lease.
    patience: Mono,
    /// The expiry that was last published to transactions.
    published: Mono,
    opened: Mono,
    renewed: Option<Mono>,
    used: Mono,
    awaited: bool,
    /// The members that have granted a later lease, and so will never renew this one.
    superseded: BTreeSet<NodeId>,
}

impl HeldLease {
    /// A majority that renews an expired lease proves that no other node has had one since.
    fn may_resume(&self, voters: &LeaseVoters<'_>, now: Mono) -> bool {
        let willing = voters
            .counted_voters()
            .filter(|it| !self.superseded.contains(it));
        willing.count() >= voters.majority() && now.since(self.granted_until(voters)) < LAPSE_MAX
    }
    /// The time until which a majority keeps its grants, with the margin.
    fn granted_until(&self, voters: &LeaseVoters<'_>) -> Mono {
        let mut asked: Vec<Mono> = voters
            .counted_voters()
            .filter_map(|member| self.grants.get(member).copied())
            .collect();
        asked.sort_unstable_by(|a, b| b.cmp(a));
        let weakest = asked.get(voters.majority() - 1);
        weakest
            .map_or(Mono(0), |sent_at| sent_at.plus(HOLD))
            .max(self.least)
    }
}

#[derive(Debug, Clone)]
struct PendingRequest {
    term: Term,
    sent_at: Mono,
    answers: BTreeMap<NodeId, SchemaResponse>,
}

#[derive(Debug, Clone)]
enum Phase {
    /// This node doesn't have the lease, and asks for it from `retry` on when it needs it.
    Rest {
        retry: Mono,
    },
    Requesting(PendingRequest),
    Held(HeldLease),
    /// It has run out, and its end mark is not written yet.
    Lost(Term),
}

/// This node's own part.
#[derive(Debug, Clone)]
pub struct LeaseClient {
    phase: Phase,
    /// The newest lease that was heard of.
    newest: Term,
    /// The last one that this node held.
    last: Term,
    retries: u32,
    patience: Patience,
    obstacle: Option<LeaseObstacle>,
}

/// A lease that this node's database shows, without an end mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundLease {
    /// The lease's term.
    pub term: Term,
    /// The time until which transactions may use it.
    pub until: Mono,
}

impl LeaseClient {
    /// An agent that starts. `last` is the last lease of this node, `open` the same where it has not
    /// ended: it goes on if a majority still has it for this node's.
    #[must_use]
    pub fn start(last: Term, open: Option<FoundLease>, now: Mono) -> LeaseClient {
        let phase = match open {
            None => Phase::Rest { retry: now },
            Some(found) => Phase::Held(HeldLease {
                term: found.term,
                grants: BTreeMap::new(),
                least: found.until,
                patience: now.plus(ROUND),
                published: found.until,
                opened: now,
                renewed: None,
                superseded: BTreeSet::new(),
                used: now,
                awaited: false,
            }),
        };
        LeaseClient {
            phase,
            newest: last,
            last,
            retries: 0,
            patience: Patience::default(),
            obstacle: None,
        }
    }

    /// Why this node waits for the lease.
    #[must_use]
    pub fn obstacle(&self) -> Option<&LeaseObstacle> {
        self.obstacle.as_ref()
    }

    /// The lease that this node has.
    #[must_use]
    pub fn held_term(&self) -> Option<Term> {
        match &self.phase {
            Phase::Held(held) => Some(held.term),
            Phase::Rest { .. } | Phase::Requesting(_) | Phase::Lost(_) => None,
        }
    }

    /// The last lease that this node has held.
    #[must_use]
    pub fn last(&self) -> Term {
        self.last
    }

    /// Has every lease of this node ended? One that has run out may have left changes that the others
    /// don't know.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        !matches!(self.phase, Phase::Lost(_))
    }

    /// Notes that the lease was released, so that the next request is sent at once.
    pub fn note_release(&mut self) {
        if let Phase::Rest { retry } = &mut self.phase {
            *retry = Mono(0);
            self.retries = 0;
        }
    }

    /// Goes on, by what is observed now.
    pub fn step(
        &mut self,
        observation: &LeaseObservation,
        voters: &LeaseVoters<'_>,
        now: Mono,
    ) -> Vec<LeaseAction> {
        self.newest = self.newest.max(voters.newest);
        match &mut self.phase {
            Phase::Rest { retry } if observation.waiting && *retry <= now => {
                self.request_lease(voters, now)
            }
            Phase::Rest { .. } => Vec::new(),
            Phase::Requesting(pending) => {
                let pending = pending.clone();
                self.count_grants(&pending, observation, voters, now)
            }
            Phase::Held(held) => {
                let (deeds, lost) = renew_or_end(held, self.last, observation, voters, now);
                if lost {
                    self.phase = Phase::Lost(held.term);
                }
                deeds
            }
            Phase::Lost(term) => vec![LeaseAction::End {
                term: *term,
                lost: true,
            }],
        }
    }

    /// When to call [`LeaseClient::step`] again if nothing happens before; `None`: not at all.
    #[must_use]
    pub fn next_wake(
        &self,
        observation: &LeaseObservation,
        voters: &LeaseVoters<'_>,
        now: Mono,
    ) -> Option<Mono> {
        match &self.phase {
            Phase::Rest { .. } if !observation.waiting => None,
            Phase::Rest { retry } => Some(*retry),
            Phase::Requesting(pending) if is_granted(pending, voters) => Some(now.plus(POLL_MARK)),
            Phase::Requesting(pending) => Some(pending.sent_at.plus(self.round())),
            Phase::Held(held) if held.awaited || voters.awaited => Some(now.plus(POLL_AWAITED)),
            Phase::Held(held) => {
                let lost = held.granted_until(voters).max(held.patience);
                let next = now.plus(POLL_PERIOD);
                Some(if lost > now { next.min(lost) } else { next })
            }
            Phase::Lost(_) => Some(now.plus(POLL_PERIOD)),
        }
    }

    fn round(&self) -> Duration {
        self.patience.limit(ROUND).min(ROUND_MAX)
    }

    fn request_lease(&mut self, voters: &LeaseVoters<'_>, now: Mono) -> Vec<LeaseAction> {
        let term = self.newest.next(voters.ordinal);
        self.newest = term;
        self.phase = Phase::Requesting(PendingRequest {
            term,
            sent_at: now,
            answers: BTreeMap::new(),
        });
        vec![self.question(RequestKind::Take, term, voters)]
    }

    fn question(&self, kind: RequestKind, term: Term, voters: &LeaseVoters<'_>) -> LeaseAction {
        request_action(kind, term, self.last, voters)
    }

    /// A member has answered the question for `term` that was asked at `asked`.
    pub fn note_answered(
        &mut self,
        from: NodeId,
        (term, sent_at): (Term, Mono),
        answer: SchemaResponse,
    ) {
        self.newest = self.newest.max(answer.newest);
        match &mut self.phase {
            Phase::Requesting(pending) if pending.term == term => {
                pending.answers.insert(from, answer);
            }
            Phase::Held(held) if held.term == term => {
                held.awaited |= answer.awaited;
                held.superseded
                    .extend((answer.newest > term).then_some(from));
                if answer.denial.is_none() {
                    let granted = held.grants.entry(from).or_insert(sent_at);
                    *granted = sent_at.max(*granted);
                }
            }
            Phase::Rest { .. } | Phase::Requesting(_) | Phase::Held(_) | Phase::Lost(_) => {}
        }
    }

    /// Is the lease this node's, given back, or to be asked for again?
    fn count_grants(
        &mut self,
        pending: &PendingRequest,
        observation: &LeaseObservation,
        voters: &LeaseVoters<'_>,
        now: Mono,
    ) -> Vec<LeaseAction> {
        let late = now.since(pending.sent_at);
        if !observation.waiting {
            return self.give_up(pending, voters, Mono(0));
        }
        if is_granted(pending, voters) {
            // This node has since granted a newer lease, and told its requester which lease it held last. Taking this one would falsify
            // that.
            if voters.newest > pending.term {
                return self.give_up(pending, voters, now);
            }
            let awaited = awaited_author(&pending.answers, observation, voters);
            let unsent =
                || unsent_author(&pending.answers, observation, voters).map(LeaseObstacle::Unsent);
            let Some(obstacle) = awaited.map(LeaseObstacle::Behind).or_else(unsent) else {
                return self.take(pending, observation, now, voters);
            };
            if late < MARK_WAIT {
                return Vec::new();
            }
            self.obstacle = Some(obstacle);
            return self.give_up(pending, voters, now.plus(RETRY.max));
        }
        let open = |member: &&NodeId| {
            let answer = pending.answers.get(member);
            answer.is_none_or(|answer| answer.denial.is_none())
        };
        // A competing node's attempts raise the term. After a round's wait for a dead member, the next one would be
        // outdated again.
        let outdated = |answer: &SchemaResponse| answer.denial == Some(Denial::Outdated);
        let is_outdated = pending.answers.values().any(outdated);
        let may_win = voters.counted_voters().filter(open).count() >= voters.majority();
        if may_win && !is_outdated {
            if late < self.round() {
                return Vec::new();
            }
            self.patience.note_expiry();
        }
        let retry = if is_outdated {
            now
        } else {
            now.plus(RETRY.after(self.retries))
        };
        self.retries = self.retries.saturating_add(1);
        self.obstacle = find_obstacle(pending, voters).or(self.obstacle.take());
        self.give_up(pending, voters, retry)
    }

    fn take(
        &mut self,
        pending: &PendingRequest,
        observation: &LeaseObservation,
        now: Mono,
        voters: &LeaseVoters<'_>,
    ) -> Vec<LeaseAction> {
        let granting = pending.answers.iter().filter(|(_, a)| a.denial.is_none());
        let held = HeldLease {
            term: pending.term,
            grants: granting
                .map(|(member, _)| (*member, pending.sent_at))
                .collect(),
            least: Mono(0),
            patience: Mono(0),
            published: Mono(0),
            opened: now,
            renewed: Some(pending.sent_at),
            superseded: BTreeSet::new(),
            used: now,
            awaited: false,
        };
        self.last = pending.term;
        self.patience = Patience::default();
        self.retries = 0;
        self.obstacle = None;
        self.phase = Phase::Held(held);
        self.step(observation, voters, now)
    }

    fn give_up(
        &mut self,
        pending: &PendingRequest,
        voters: &LeaseVoters<'_>,
        retry: Mono,
    ) -> Vec<LeaseAction> {
        self.phase = Phase::Rest { retry };
        vec![self.question(RequestKind::Return { ended: false }, pending.term, voters)]
    }

    /// The end mark is written, and no transaction uses the lease any more.
    pub fn note_ended(&mut self, term: Term, voters: &LeaseVoters<'_>, now: Mono) -> LeaseAction {
        self.phase = Phase::Rest { retry: now };
        self.question(RequestKind::Return { ended: true }, term, voters)
    }

    /// Transactions still use the lease, so that it could not end.
    pub fn still_used(&mut self, now: Mono) {
        if let Phase::Held(held) = &mut self.phase {
            held.used = now;
            // It may be closed already: let them in again.
            held.published = Mono(0);
            held.awaited = false;
        }
    }
}

fn request_action(
    kind: RequestKind,
    term: Term,
    last: Term,
    voters: &LeaseVoters<'_>,
) -> LeaseAction {
    LeaseAction::Request(SchemaRequest {
        kind,
        term,
        last,
        known: voters.members.clone(),
        announcement: None,
    })
}

/// Has a majority granted it?
fn is_granted(pending: &PendingRequest, voters: &LeaseVoters<'_>) -> bool {
    voters.has_majority(|member| {
        pending
            .answers
            .get(member)
            .is_some_and(|it| it.denial.is_none())
    })
}

/// Renews the lease, or ends it. The second value: it has run out.
fn renew_or_end(
    held: &mut HeldLease,
    last: Term,
    observation: &LeaseObservation,
    voters: &LeaseVoters<'_>,
    now: Mono,
) -> (Vec<LeaseAction>, bool) {
    let term = held.term;
    let until = held.granted_until(voters);
    if until.max(held.patience) <= now && !(observation.used && held.may_resume(voters, now)) {
        let lost = true;
        return (vec![LeaseAction::End { term, lost }], true);
    }
    let mut deeds = Vec::new();
    if held.renewed.is_none_or(|at| now.since(at) >= RENEWAL) {
        held.renewed = Some(now);
        deeds.push(request_action(RequestKind::Keep, term, last, voters));
    }
    if until > held.published.max(now) {
        held.published = until;
        held.least = until;
        deeds.push(LeaseAction::Open { term, until });
    }
    if observation.used {
        held.used = now;
    }
    let pauses = !observation.waiting && now.since(held.used) >= PAUSE;
    let served = pauses || now.since(held.opened) >= TURN;
    let wanted = (held.awaited || voters.awaited) && served;
    if wanted || now.since(held.used) >= KEPT {
        let lost = false;
        deeds.push(LeaseAction::End { term, lost });
    }
    (deeds, false)
}

/// The reason why a request has won no majority.
fn find_obstacle(pending: &PendingRequest, voters: &LeaseVoters<'_>) -> Option<LeaseObstacle> {
    let denials = || pending.answers.values().filter_map(|answer| answer.denial);
    let joins = denials().find_map(|denial| match denial {
        Denial::Joins(joiner) => Some(LeaseObstacle::Joins(joiner)),
        Denial::Held(_)
        | Denial::Waits(_)
        | Denial::Unknown(_)
        | Denial::Outdated
        | Denial::Unable => None,
    });
    let held = denials().find_map(|denial| match denial {
        Denial::Held(holder) | Denial::Waits(holder) => Some(LeaseObstacle::Held(holder)),
        Denial::Joins(_) | Denial::Unknown(_) | Denial::Outdated | Denial::Unable => None,
    });
    let absent = |member: &&NodeId| {
        let answer = pending.answers.get(member);
        answer.is_none_or(|answer| answer.denial == Some(Denial::Unable))
    };
    let missing: BTreeSet<NodeId> = voters.counted_voters().filter(absent).copied().collect();
    let missing = (!missing.is_empty()).then(|| LeaseObstacle::Missing {
        missing,
        needed: voters.majority(),
        of: voters.counted_voters().count(),
    });
    joins.or(held).or(missing)
}
