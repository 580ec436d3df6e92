//! Makes this node the home: votes, then all that the members have, then the first write.

use super::host::{
    HomeLeaseHost, HomeRequest, HomeResponse, Obstacle, Phase, Positions, Reply, Succession,
};
use super::voter::{Vote, answer_request, vote_of};
use super::{Floor, PHASE_MAX, RETRY};
use crate::deadline::Silence;
use crate::ids::{Lsn, NodeId};
use crate::quorum::is_majority;
use futures_util::future::{join, join_all, select};
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

/// How long a candidate waits for a stream that doesn't advance.
const STALL_MAX: Duration = Duration::from_secs(3);

/// How long it waits for its clock to pass the former home's.
const SKEW_MAX: Duration = Duration::from_secs(3);

/// The answers of the voters that can be reached, this node's among them.
#[derive(Clone)]
pub(super) struct Answers {
    pub(super) of: BTreeMap<NodeId, HomeResponse>,
    pub(super) other_mode: Option<NodeId>,
    pub(super) voters: Vec<NodeId>,
}

impl Answers {
    pub(super) async fn gather_answers(host: &impl HomeLeaseHost, request: HomeRequest) -> Answers {
        let voters = host.voters();
        let reachable = voters
            .iter()
            .filter(|voter| **voter == host.me() || host.is_reachable(**voter));
        let is_fence = matches!(request, HomeRequest::Fence | HomeRequest::Release);
        // A slow node still has its last commits and sequence values to contribute.
        let is_well = |voter: &&NodeId| {
            **voter == host.me()
                || host
                    .sickness(**voter)
                    .is_none_or(|it| is_fence && !it.is_stall())
        };
        let has_changed = host.voter(|voter| voter.changed_in().is_some()) == Some(true);
        let needs_all = has_changed && request != HomeRequest::Release
            || !is_majority(reachable.clone().filter(is_well).count(), voters.len());
        let replies = join_all(reachable.filter(|it| needs_all || is_well(it)).map(
            |voter| async move {
                if *voter == host.me() {
                    (
                        *voter,
                        Reply::Answered(answer_request(host, *voter, request).await),
                    )
                } else {
                    (*voter, host.request(*voter, request).await)
                }
            },
        ));
        let (mut of, mut other_mode) = (BTreeMap::new(), None);
        for (voter, reply) in replies.await {
            match reply {
                Reply::Answered(answer) => drop(of.insert(voter, answer)),
                Reply::OtherMode => other_mode = Some(voter),
                Reply::Silent => {}
            }
        }
        Answers {
            of,
            other_mode,
            voters,
        }
    }

    pub(super) fn require_majority(
        &self,
        counts: impl Fn(&HomeResponse) -> bool,
    ) -> Result<(), Obstacle> {
        let count = self.of.values().filter(|answer| counts(answer)).count();
        match self.other_mode {
            Some(member) => Err(Obstacle::OtherMode(member)),
            None if is_majority(count, self.voters.len()) => Ok(()),
            None => Err(Obstacle::NoMajority),
        }
    }

    /// After a change of `[writes]`, any server may have taken writes without the lease. So the first home needs each one's answer.
    pub(super) fn require_all_after_change(
        &self,
        host: &impl HomeLeaseHost,
        counts: impl Fn(NodeId) -> bool,
    ) -> Result<(), Obstacle> {
        let has_changed = self.of.values().any(|it| it.changed_in.is_some());
        let mut servers = self.voters.iter().filter(|it| !host.is_witness(**it));
        let missing = servers.find(|it| has_changed && !counts(**it));
        missing.map_or(Ok(()), |it| Err(Obstacle::Unfenced(*it)))
    }

    /// The answer of a voter whose server has told its positions.
    pub(super) fn fenced(&self, voter: NodeId) -> Option<&HomeResponse> {
        self.of.get(&voter).filter(|it| it.positions.is_some())
    }

    /// Has it named a position behind all its commits?
    pub(super) fn has_own_position(&self, voter: NodeId) -> bool {
        let own = self
            .fenced(voter)
            .and_then(|it| it.positions.as_ref()?.get(&voter));
        own.is_some_and(|own| *own > Lsn(0))
    }

    /// What `node` must have applied before it takes writes.
    pub(super) fn needed_by(&self, node: NodeId) -> Result<Positions, Obstacle> {
        let needed = self.furthest_positions();
        let alone = needed
            .iter()
            .find(|(author, position)| **author != node && **position == Floor::ALONE);
        match alone {
            Some((author, _)) => Err(Obstacle::Alone(*author)),
            None => Ok(needed),
        }
    }

    pub(super) fn sequence_values(&self) -> Vec<String> {
        let answers = self.voters.iter().filter_map(|it| self.fenced(*it));
        answers.map(|answer| answer.sequences.clone()).collect()
    }

    /// The `former` home is no voter any more if it was removed.
    pub(super) fn succession(
        &self,
        host: &impl HomeLeaseHost,
        former: Option<NodeId>,
    ) -> Succession {
        let mut writers = self.voters.iter().chain(&former);
        if writers.all(|it| host.is_witness(*it) || self.fenced(*it).is_some()) {
            Succession::Complete
        } else {
            Succession::Incomplete
        }
    }

    /// Would an election succeed if `home` contributed nothing to it?
    pub(super) fn can_elect_without(&self, home: NodeId) -> bool {
        let mut others = self.clone();
        others.of.remove(&home);
        others
            .require_majority(|answer| answer.positions.is_some())
            .is_ok()
            && self.of.values().all(|it| it.changed_in.is_none())
            && !others.floor().is_some_and(|floor| floor.is_alone())
            && !others.candidates().is_empty()
    }

    /// Tells the host if the former home's own position is missing among these fences.
    pub(super) fn report_unfenced(&self, host: &impl HomeLeaseHost, former: Option<NodeId>) {
        if let Some(former) = former.filter(|it| !self.has_own_position(*it)) {
            host.note_unfenced(former);
        }
    }

    pub(super) fn highest_term(&self) -> u64 {
        self.of
            .values()
            .map(|answer| answer.term)
            .max()
            .unwrap_or_default()
    }

    pub(super) fn floor(&self) -> Option<Floor> {
        self.of.values().filter_map(|answer| answer.floor).max()
    }

    /// The most that any of them has of each voter, and the floor. Its author's own fence replaces that.
    pub(super) fn furthest_positions(&self) -> Positions {
        let mut furthest = Positions::new();
        for (author, position) in self
            .of
            .values()
            .filter_map(HomeResponse::received_positions)
            .flatten()
        {
            let known = furthest.entry(author).or_default();
            *known = position.max(*known);
        }
        if let Some(floor) = self
            .floor()
            .filter(|floor| !self.has_own_position(floor.author))
        {
            let known = furthest.entry(floor.author).or_default();
            *known = floor.position.max(*known);
        }
        furthest.retain(|author, _| self.voters.contains(author));
        // Removing the former home must not end the wait for what is left of it in the spools.
        for (author, position) in self.of.values().flat_map(|it| &it.spooled) {
            let known = furthest.entry(*author).or_default();
            *known = (*position).max(*known);
        }
        furthest
    }

    /// A voter whose server is down, and of whose changes `node` has less than another member.
    pub(super) fn lost_author(&self, node: NodeId) -> Option<NodeId> {
        first_lacking_author(
            node,
            &self.of.get(&node)?.received_positions()?,
            &self.of_lost_authors(),
        )
    }

    fn of_lost_authors(&self) -> Positions {
        let mut furthest = self.furthest_positions();
        furthest.retain(|author, _| self.of.get(author).is_none_or(|it| it.positions.is_none()));
        furthest
    }

    fn has_applied(&self, node: NodeId, needed: &Positions) -> bool {
        let applied = self.of.get(&node).and_then(|it| it.positions.as_ref());
        applied.is_some_and(|applied| first_lacking_author(node, applied, needed).is_none())
    }

    /// The nodes that could be the home, the best first.
    pub(super) fn candidates(&self) -> Vec<NodeId> {
        let can = |voter: &NodeId| {
            self.of
                .get(voter)
                .is_some_and(|it| it.able && it.positions.is_some())
        };
        let mut candidates: Vec<NodeId> = self.voters.iter().copied().filter(can).collect();
        let lost = self.of_lost_authors();
        candidates.sort_by_key(|it| {
            (
                self.lost_author(*it).is_some(),
                !self.has_applied(*it, &lost),
            )
        });
        candidates
    }
}

fn first_lacking_author(node: NodeId, has: &Positions, needed: &Positions) -> Option<NodeId> {
    let mut others = needed.iter().filter(|(author, _)| **author != node);
    let behind =
        others.find(|(author, position)| has.get(author).copied().unwrap_or_default() < **position);
    behind.map(|(author, _)| *author)
}

/// Waits until `node` has all of `needed`, for as long as it makes progress.
pub(super) async fn catch_up<F: Future<Output = Option<Positions>>>(
    host: &impl HomeLeaseHost,
    node: NodeId,
    needed: &Positions,
    read: impl Fn() -> F,
) -> Result<(), Obstacle> {
    let mut silence = Silence::default();
    loop {
        let has = read().await.ok_or(Obstacle::Unable(node))?;
        let Some(author) = first_lacking_author(node, &has, needed) else {
            return Ok(());
        };
        if silence.observe((author, has.get(&author).copied()), false, host.now()) > STALL_MAX {
            return Err(Obstacle::Behind { node, author });
        }
        host.sleep(RETRY).await;
    }
}

/// A position stands still during one long transaction. Is this node applying a spool that it needs, which no other candidate has
/// applied already?
async fn is_replay_worthwhile(host: &impl HomeLeaseHost, needed: &Positions) -> bool {
    let polled = Answers::gather_answers(host, HomeRequest::Poll).await;
    let is_replaying = polled.of.get(&host.me()).is_some_and(|own| {
        let within_reach = own
            .spooled
            .iter()
            .filter_map(|(author, spooled)| Some((*author, *needed.get(author)?.min(spooled))));
        !polled.has_applied(host.me(), &within_reach.collect())
    });
    polled.has_applied(host.me(), needed)
        || is_replaying
            && !polled
                .candidates()
                .iter()
                .any(|it| polled.has_applied(*it, needed))
}

/// The positions of another member.
pub(super) async fn positions_of(host: &impl HomeLeaseHost, member: NodeId) -> Option<Positions> {
    match host.request(member, HomeRequest::Poll).await {
        Reply::Answered(answer) => answer.positions,
        Reply::OtherMode | Reply::Silent => None,
    }
}

/// Gives the other members a moment to get what the running ones have written. Later changes would overtake it.
async fn await_followers(host: &impl HomeLeaseHost, fences: &Answers) {
    let running = fences
        .of
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.positions.as_ref()?)));
    let needed: Positions = running
        .clone()
        .filter_map(|(node, has)| Some((node, *has.get(&node)?)))
        .collect();
    let followers = running.filter(|(node, _)| *node != host.me() && !host.is_witness(*node));
    let waits =
        followers.map(|(node, _)| catch_up(host, node, &needed, move || positions_of(host, node)));
    select(pin!(join_all(waits)), pin!(host.sleep(host.pace().period))).await;
}

/// `released`: the lease that its home has closed for this node.
pub(super) async fn stand_for_election(
    host: &impl HomeLeaseHost,
    term: u64,
    released: Option<Vote>,
) -> Result<(), Obstacle> {
    let former = released.unwrap_or_else(|| vote_of(host)).home;
    let votes = Answers::gather_answers(host, HomeRequest::Vote { term, released }).await;
    votes.require_majority(|answer| answer.granted)?;
    if !votes.of.get(&host.me()).is_some_and(|own| own.granted) {
        return Err(Obstacle::NoMajority);
    }
    let opened = open_term(host, term, former, released.is_some()).await;
    if opened.is_err() {
        host.enter(term, Phase::Closed, None).await;
    }
    opened
}

async fn open_term(
    host: &impl HomeLeaseHost,
    term: u64,
    former: Option<NodeId>,
    is_planned: bool,
) -> Result<(), Obstacle> {
    let me = host.me();
    // A vote for another node that follows this check closes the term on the server.
    let hold = || async move {
        let lease = host.enter(term, Phase::Prepared, Some(PHASE_MAX)).await?;
        let is_held = lease.term == term && lease.phase == Phase::Prepared;
        (is_held
            && vote_of(host)
                == Vote {
                    term,
                    home: Some(me),
                })
        .then_some(lease)
    };
    host.describe(Some(me)).await.ok_or(Obstacle::Unable(me))?;
    hold().await.ok_or(Obstacle::Unable(me))?;
    // No earlier lease is valid any more. So these positions cover every commit that was acknowledged with a copy.
    let fenced = async { Some(Answers::gather_answers(host, HomeRequest::Fence).await) };
    let fences = run_while_holding(host, fenced, hold)
        .await
        .ok_or(Obstacle::Unable(me))?;
    fences.require_majority(|answer| answer.positions.is_some())?;
    fences.require_all_after_change(host, |it| fences.has_own_position(it))?;
    fences.fenced(me).ok_or(Obstacle::Unable(me))?;
    let own = || async move { hold().await.and(host.positions().await) };
    let needed = fences.needed_by(me)?;
    let complete = async {
        loop {
            let outcome = catch_up(host, me, &needed, own).await;
            if !matches!(outcome, Err(Obstacle::Behind { .. }))
                || !is_replay_worthwhile(host, &needed).await
            {
                return outcome;
            }
        }
    };
    join(complete, await_followers(host, &fences)).await.0?;
    host.voter(|voter| voter.note_floor(fences.floor()));
    fences.report_unfenced(host, former);
    let succession = fences.succession(host, former);
    let former = former.and_then(|it| fences.fenced(it));
    let is_handed_over =
        is_planned && former.is_some() && fences.of.values().all(|it| it.changed_in.is_none());
    let succession = if is_handed_over {
        Succession::Planned
    } else {
        succession
    };
    let adopted = host.begin_term(fences.sequence_values(), succession);
    run_while_holding(host, adopted, hold)
        .await
        .ok_or(Obstacle::Unable(me))?;
    // The later commit wins a row, so this node's must have later times than the former home's.
    let ahead_ms = former.map_or(0, |answer| answer.clock.0.saturating_sub(host.wall().0) + 1);
    host.sleep(Duration::from_millis(ahead_ms.max(0).unsigned_abs()).min(SKEW_MAX))
        .await;
    let began = host.now();
    let is_guarded =
        || !host.keeps_floor() || host.voter(|voter| voter.guarded_term >= term) == Some(true);
    while !(hold().await.ok_or(Obstacle::Unable(me))?.has_majority && is_guarded()) {
        if host.now().since(began) > host.pace().length {
            return Err(Obstacle::NoMajority);
        }
        host.sleep(RETRY).await;
    }
    let lease = host.enter(term, Phase::Open, None).await;
    let opened = lease.filter(|lease| lease.term == term && lease.phase == Phase::Open);
    opened.ok_or(Obstacle::Unable(me))?;
    host.voter(|voter| voter.note_open(term));
    Ok(())
}

/// Runs `work`, and calls `hold` meanwhile. Fails as soon as that does.
async fn run_while_holding<R, T, F: Future<Output = Option<T>>>(
    host: &impl HomeLeaseHost,
    work: impl Future<Output = Option<R>>,
    hold: impl Fn() -> F,
) -> Option<R> {
    let held = async {
        loop {
            host.sleep(PHASE_MAX / 5).await;
            hold().await?;
        }
    };
    select(pin!(work), pin!(held)).await.factor_first().0
}
