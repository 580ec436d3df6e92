//! A member's vote, and the promise that goes with each renewal: no vote for another node until the renewal has expired.

use super::host::{HomeLeaseHost, HomeRequest, HomeResponse, Phase, Readiness};
use super::{Electorate, Floor, RESTART_LEASE, RETRY};
use crate::ids::NodeId;
use crate::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The node that a member votes for. Stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Vote {
    /// The term, which never decreases.
    pub term: u64,
    /// The candidate or home of that term.
    pub home: Option<NodeId>,
}

/// A vote, and what is stored with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVote {
    /// The vote.
    #[serde(flatten)]
    pub vote: Vote,
    /// See [`HomeResponse::electorate`].
    #[serde(default)]
    pub electorate: Electorate,
    /// See [`HomeResponse::earlier_electorates`].
    #[serde(default)]
    earlier_electorates: BTreeSet<Electorate>,
    /// Has an operator moved the home to this node? If so, the home doesn't return to its preferred site by itself.
    #[serde(default)]
    pub is_pinned: bool,
    /// See [`HomeResponse::is_newcomer`].
    #[serde(default)]
    pub(super) is_newcomer: bool,
}

impl Default for StoredVote {
    fn default() -> StoredVote {
        StoredVote {
            vote: Vote::default(),
            electorate: Electorate::default(),
            earlier_electorates: BTreeSet::new(),
            is_pinned: false,
            is_newcomer: true,
        }
    }
}

/// The vote, and what is lost with the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    pub(super) stored: StoredVote,
    /// Stored as well.
    floor: Option<Floor>,
    /// Stored as well.
    changed_in: Option<u64>,
    /// The last term for which this node has applied all that a home needs.
    pub(super) caught_up_term: u64,
    /// Up to this term the server commits alone only under a floor of that term.
    pub(super) guarded_term: u64,
    /// The term for which a majority has stored that this node is alone.
    pub(super) alone_in: Option<u64>,
    /// A grant of this node may be valid until then.
    bound_until: Mono,
    /// The candidate has until then to prepare its server.
    patient_until: Mono,
    /// Has this node's own server confirmed that it no longer counts this node's vote?
    is_own_closed: bool,
    /// The lease that the home has closed so that this node takes over, and whether an operator has asked for the move.
    pub(super) summons: Option<(Vote, bool)>,
    /// Does an operator want this node to take over without the former home?
    pub(super) is_forced: bool,
    /// The operator's choice of the next home.
    pub(super) successor: Option<NodeId>,
    /// Until then it neither renews the lease of its sick home, nor elects it again.
    pub(super) deposes_until: Mono,
}

/// Clocks of two machines run at slightly different rates.
fn with_drift_margin(length: Duration) -> Duration {
    length + length / 20
}

impl Voter {
    /// Restores the voter when the agent starts. Its last run may have made a long grant.
    #[must_use]
    pub fn restore(stored: StoredVote, floor: Option<Floor>, me: NodeId, now: Mono) -> Voter {
        let backs_another = stored.vote.home.is_some_and(|home| home != me);
        let bound = backs_another.then(|| now.plus(with_drift_margin(RESTART_LEASE)));
        Voter {
            stored,
            floor,
            changed_in: None,
            caught_up_term: 0,
            guarded_term: 0,
            alone_in: None,
            bound_until: bound.unwrap_or_default(),
            patient_until: Mono::default(),
            is_own_closed: false,
            summons: None,
            is_forced: false,
            successor: None,
            deposes_until: Mono::default(),
        }
    }

    /// The stored vote.
    #[must_use]
    pub fn vote(&self) -> Vote {
        self.stored.vote
    }

    /// The stored vote, with all that is stored with it.
    #[must_use]
    pub fn stored(&self) -> &StoredVote {
        &self.stored
    }

    /// The greatest floor that it has heard of.
    #[must_use]
    pub fn floor(&self) -> Option<Floor> {
        self.floor
    }

    /// Restores [`Voter::changed_in`].
    #[must_use]
    pub fn with_change(self, changed_in: Option<u64>) -> Voter {
        Voter { changed_in, ..self }
    }

    /// The term of this voter's vote at the time when `[writes]` changed.
    ///
    /// It is cleared when the voter sees a later term open. Until then an election needs an answer from every server.
    #[must_use]
    pub fn changed_in(&self) -> Option<u64> {
        self.changed_in
    }

    /// Is its vote from before a change of `[writes]`?
    #[must_use]
    pub fn has_former_vote(&self) -> bool {
        self.changed_in.is_some_and(|term| self.vote().term <= term)
    }

    pub(super) fn note_open(&mut self, term: u64) {
        self.changed_in.take_if(|changed_in| *changed_in < term);
        if self.vote().term == term {
            self.stored.earlier_electorates.clear();
        }
    }

    pub(super) fn note_floor(&mut self, floor: Option<Floor>) {
        self.floor = self.floor.max(floor);
    }

    pub(super) fn free_at(&self) -> Mono {
        self.bound_until.max(self.patient_until)
    }

    pub(super) fn is_free(&self, now: Mono) -> bool {
        now >= self.free_at()
    }

    fn deposes(&self, node: NodeId, now: Mono) -> bool {
        self.vote().home == Some(node) && now < self.deposes_until
    }

    pub(super) fn wait_until(&mut self, until: Mono) {
        self.patient_until = until;
    }

    /// Votes once in a term. `is_elected`: the node has won that term, so a vote for a loser can be taken back.
    pub(super) fn cast_vote(
        &mut self,
        (vote, electorate): (Vote, Electorate),
        is_elected: bool,
        now: Mono,
        time_limit: Duration,
    ) -> bool {
        let is_new = vote.term > self.vote().term || is_elected && vote.term == self.vote().term;
        if vote != self.vote() && is_new && now >= self.bound_until {
            let stored = &mut self.stored;
            stored.earlier_electorates.insert(stored.electorate);
            stored.earlier_electorates.remove(&electorate);
            stored.is_pinned &= stored.vote.home == vote.home;
            (stored.vote, stored.electorate) = (vote, electorate);
            self.patient_until = now.plus(time_limit);
            self.is_own_closed = false;
            self.deposes_until = Mono::default();
        }
        vote == self.vote()
    }

    pub(super) fn release(&mut self, closed: Vote) {
        if closed == self.vote() {
            (self.bound_until, self.patient_until) = Default::default();
        }
    }
}

pub(super) fn vote_of(host: &impl HomeLeaseHost) -> Vote {
    host.voter(|voter| voter.vote()).unwrap_or_default()
}

/// A server counts its own node's vote without asking. So that vote goes to another node only when the server has
/// confirmed this, after the vote was stored.
async fn close_own(host: &impl HomeLeaseHost, vote: Vote) -> bool {
    if host.voter(|voter| voter.vote() == vote && voter.is_own_closed) == Some(true) {
        return true;
    }
    let closed = host.enter(vote.term, Phase::Closed, None).await.is_some();
    let confirm = |voter: &mut Voter| {
        let is_current = closed && voter.vote() == vote;
        voter.is_own_closed |= is_current;
        is_current
    };
    host.voter(confirm) == Some(true)
}

/// Has this node ceased to back any lease from before its `[writes]` changed? If its grant is still valid, it asks the server of that
/// lease, which may have closed the term.
async fn has_left_lease(host: &impl HomeLeaseHost) -> bool {
    let is_free = |voter: &mut Voter| !voter.has_former_vote() || voter.is_free(host.now());
    let (vote, is_bound) = (vote_of(host), host.voter(is_free) != Some(true));
    if let Some(home) = vote.home.filter(|it| is_bound && host.is_reachable(*it)) {
        // The first call on a connection grants nothing.
        let renewal = host.renew(home, vote.term, Duration::ZERO).await;
        if renewal.is_some_and(|it| it.phase == Phase::Closed) {
            host.voter(|voter| voter.release(vote));
        }
    }
    host.voter(is_free) == Some(true)
}

/// Answers a request of a member, or of this node itself.
///
/// `host` should not be the host that has the connection for renewals. A call on that connection could shorten this node's last grant.
pub async fn answer_request(
    host: &impl HomeLeaseHost,
    from: NodeId,
    request: HomeRequest,
) -> HomeResponse {
    let mut answer = HomeResponse {
        able: host.readiness() == Readiness::Able,
        ..HomeResponse::default()
    };
    let before = vote_of(host);
    let mut is_serving = false;
    if before.home == Some(host.me())
        && matches!(request, HomeRequest::Poll | HomeRequest::Vote { .. })
    {
        let lease = host.lease().await;
        let live = lease.filter(|lease| lease.term == before.term && lease.phase != Phase::Closed);
        answer.is_home = live.is_some();
        answer.lacks_majority = live.is_some_and(|lease| !lease.has_majority);
        is_serving = live.is_some_and(|lease| lease.has_majority || lease.phase == Phase::Prepared);
    }
    match request {
        HomeRequest::Poll => {
            has_left_lease(host).await;
            read_positions(host, &mut answer).await;
            answer.granted =
                !is_serving && host.voter(|voter| voter.is_free(host.now())) == Some(true);
        }
        HomeRequest::Vote {
            term,
            released,
            electorate,
        } => {
            let vote = Vote {
                term,
                home: Some(from),
            };
            let cast = |voter: &mut Voter| {
                voter.release(released.unwrap_or_default());
                !voter.deposes(from, host.now())
                    && voter.cast_vote((vote, electorate), false, host.now(), host.pace().length)
            };
            answer.granted = !is_serving
                && host.voter(cast) == Some(true)
                && (from == host.me() || close_own(host, vote).await);
        }
        HomeRequest::Fence | HomeRequest::Release => {
            // Check the lease before the positions are read, because the positions must cover all commits that the lease has admitted.
            answer.granted = request == HomeRequest::Release && has_left_lease(host).await;
            let fence = host.fence().await;
            read_positions(host, &mut answer).await;
            let held = answer.received_positions();
            answer.positions = None;
            if let Some(((own, sequences), mut positions)) = fence.zip(held) {
                positions.insert(host.me(), own);
                (answer.positions, answer.sequences) = (Some(positions), sequences);
            }
        }
        HomeRequest::TakeOver { term, is_pinned } => {
            let released = Vote {
                term,
                home: Some(from),
            };
            answer.granted = host
                .voter(|voter| voter.summons = Some((released, is_pinned)))
                .is_some();
            host.wake();
        }
        HomeRequest::Store(floor) => drop(host.voter(|voter| voter.note_floor(Some(floor)))),
    }
    host.voter(|voter| {
        (answer.floor, answer.changed_in) = (voter.floor, voter.changed_in);
        (answer.term, answer.electorate) = (voter.vote().term, voter.stored.electorate);
        answer.is_newcomer = voter.stored.is_newcomer;
        answer
            .earlier_electorates
            .clone_from(&voter.stored.earlier_electorates);
    });
    answer.is_home &= answer.term == before.term;
    answer.clock = host.wall();
    answer
}

async fn read_positions(host: &impl HomeLeaseHost, answer: &mut HomeResponse) {
    if let Some(spooled) = host.spooled().await {
        (answer.spooled, answer.positions) = (spooled, host.positions().await);
    }
}

/// Renews the lease of the node that `vote` names. Never returns: drop it when the vote changes.
pub async fn renew_grant(host: &impl HomeLeaseHost, vote: Vote) {
    // A term from before a change of `[writes]` must not resume: other nodes may have taken writes since.
    let is_current = host.voter(|voter| voter.has_former_vote()) == Some(false);
    let Some(home) = vote.home.filter(|home| *home != host.me() && is_current) else {
        return std::future::pending().await;
    };
    let (mut known, mut pace) = (None, host.pace());
    loop {
        let deposes = host.voter(|voter| voter.deposes(home, host.now())) == Some(true)
            && !host.health(home).keeps_up();
        let renewal = if !deposes && close_own(host, vote).await {
            host.renew(home, vote.term, pace.length).await
        } else {
            None
        };
        let now = host.now();
        // The grant of the next call counts from the call that has just returned, so it begins before `now`. The time for which this voter
        // is bound must cover that grant too. The length of the grants may therefore change only here.
        let granted = pace.length;
        pace = host.pace();
        let until = now.plus(with_drift_margin(granted.max(pace.length)));
        let noted = host.voter(|voter| {
            (voter.vote() == vote).then_some(())?;
            voter.stored.is_newcomer &= !renewal.is_some_and(|it| it.counts);
            match renewal {
                Some(renewal) if renewal.phase == Phase::Closed => voter.bound_until = now,
                Some(renewal) if renewal.granted => voter.bound_until = until,
                Some(_) => voter.bound_until = until.max(voter.bound_until),
                None => {}
            }
            Some(now < voter.patient_until)
        });
        let Some(Some(is_patient)) = noted else {
            return std::future::pending().await;
        };
        let is_open = renewal.is_some_and(|it| it.phase == Phase::Open && it.has_majority);
        if is_open {
            host.voter(|voter| voter.note_open(vote.term));
        }
        if renewal.is_some() && known.replace(is_open) != Some(is_open) {
            host.wake();
        }
        if renewal.is_some() {
            host.report(|view| view.home = is_open.then_some(home));
        }
        let pause = match renewal {
            Some(renewal) if renewal.phase != Phase::Closed && !renewal.granted => Duration::ZERO,
            Some(_) if is_patient && !is_open => RETRY,
            Some(_) | None => pace.period,
        };
        host.sleep(pause).await;
    }
}

/// Makes the grant that covers a restart of this agent. [`renew_grant`] must have ended.
pub async fn extend_for_restart(host: &impl HomeLeaseHost) {
    let bind = |voter: &mut Voter| {
        let now = host.now();
        let is_backing = now < voter.bound_until && voter.is_own_closed;
        // Until the agent ends; its next run promises the rest.
        is_backing.then(|| voter.bound_until = Mono(u64::MAX))?;
        Some((voter.vote().home?, voter.vote().term))
    };
    if let Some((home, term)) = host.voter(bind).flatten() {
        for _ in 0..2 {
            host.renew(home, term, RESTART_LEASE).await;
        }
    }
}
