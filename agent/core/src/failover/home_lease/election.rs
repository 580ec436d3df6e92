//! Makes this node the home: votes, then all that the members have, then the first write.

use super::answers::{Answers, first_lacking_author};
use super::host::{HomeLeaseHost, HomeRequest, Obstacle, Phase, Positions, Reply};
use super::voter::{Vote, vote_of};
use super::{Electorate, PHASE_MAX, RETRY};
use crate::deadline::Silence;
use crate::ids::NodeId;
use futures_util::future::{join, join_all, select};
use std::pin::pin;
use std::time::Duration;

/// How long a candidate waits for a stream that doesn't advance.
const STALL_MAX: Duration = Duration::from_secs(3);

/// How long it waits for its clock to pass the former home's.
const SKEW_MAX: Duration = Duration::from_secs(3);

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

/// Why this node stands for election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// No lease is valid.
    Vacancy,
    /// The home has closed this lease so that this node can take over.
    Released(Vote),
    /// An operator accepts that the former home may still take writes, or have commits that no other node has.
    Forced,
}

pub(super) async fn stand_for_election(
    host: &impl HomeLeaseHost,
    term: u64,
    occasion: Occasion,
) -> Result<(), Obstacle> {
    let released = match occasion {
        Occasion::Released(vote) => Some(vote),
        Occasion::Vacancy | Occasion::Forced => None,
    };
    let former = released.unwrap_or_else(|| vote_of(host)).home;
    let electorate = host.electorate_of(host.me());
    let request = HomeRequest::Vote {
        term,
        released,
        electorate,
    };
    let mut votes = Answers::gather_answers(host, request).await;
    if occasion == Occasion::Forced {
        votes.overrule(electorate);
    }
    votes.require_majority(|answer| answer.granted)?;
    if !votes.of.get(&host.me()).is_some_and(|own| own.granted) {
        return Err(Obstacle::NoMajority);
    }
    host.voter(|voter| voter.stored.is_newcomer = false);
    let opened = open_term(host, (term, electorate), former, occasion).await;
    if opened.is_err() {
        host.enter(term, Phase::Closed, None).await;
    }
    opened
}

async fn open_term(
    host: &impl HomeLeaseHost,
    (term, electorate): (u64, Electorate),
    former: Option<NodeId>,
    occasion: Occasion,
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
    let mut fences = run_while_holding(host, fenced, hold)
        .await
        .ok_or(Obstacle::Unable(me))?;
    if occasion == Occasion::Forced {
        fences.overrule(electorate);
    }
    fences.require_majority(|answer| answer.positions.is_some())?;
    fences.require_all_after_change(host, |it| fences.has_own_position(it))?;
    fences.fenced(me).ok_or(Obstacle::Unable(me))?;
    let own = || async move { hold().await.and(host.positions().await) };
    let needed = fences.needed_by(me)?;
    let complete = async {
        loop {
            let outcome = catch_up(host, me, &needed, own).await;
            if !matches!(outcome, Err(Obstacle::Behind { .. }))
                || !(host.end_blockers().await || is_replay_worthwhile(host, &needed).await)
            {
                return outcome;
            }
        }
    };
    join(complete, await_followers(host, &fences)).await.0?;
    host.voter(|voter| voter.note_floor(fences.floor()));
    let adopted = host.begin_term(fences.term_start(host, former, occasion));
    let former = former.and_then(|it| fences.fenced(it));
    run_while_holding(host, adopted, hold)
        .await
        .ok_or(Obstacle::Unable(me))?;
    // The later commit wins a row, so this node's must have later times than the former home's.
    let ahead_ms = former.map_or(0, |answer| answer.clock.0.saturating_sub(host.wall().0) + 1);
    host.sleep(Duration::from_millis(ahead_ms.max(0).unsigned_abs()).min(SKEW_MAX))
        .await;
    host.voter(|voter| voter.caught_up_term = term);
    host.wake_floor_keeper();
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
