//! Decides when this node stands for election, follows another home, or hands its lease over.

use super::answers::Answers;
use super::election::{Occasion, stand_for_election};
use super::floor;
use super::hand_over::{close_term, hand_over, successor_in_own_site};
use super::host::{
    HomeLeaseHost, HomeRequest, HomeResponse, Obstacle, Phase, Readiness, ServerLease,
};
use super::voter::Vote;
use crate::ids::NodeId;
use crate::time::Mono;
use std::time::Duration;

/// How long a home may be unable before it hands over. An agent that starts is unable for a moment.
const UNABLE_MAX: Duration = Duration::from_secs(5);

/// A forced election skips this many terms, so that its term outranks any term that the former home begins meanwhile.
const FORCED_LEAP: u64 = 1 << 20;

/// The keeper's state between two steps.
#[derive(Default)]
struct KeeperState {
    /// Since when this node could have stood for election.
    eligible_since: Option<Mono>,
    unable_since: Option<Mono>,
    /// The home, if it is another node and its server doesn't keep up, and the time since which that has been so.
    slow_since: Option<(NodeId, Mono)>,
    polled: Option<Mono>,
    /// The home that the server's errors name.
    named: Option<NodeId>,
}

/// Asks the keeper of the home to hand over. The outcome shows in the host's view of the lease.
pub fn move_home(host: &impl HomeLeaseHost, to: NodeId) {
    host.report(|view| view.obstacle = None);
    host.voter(|voter| voter.successor = Some(to));
    host.wake();
}

/// Asks this node to take a home that it can't reach, or withdraws that request. The outcome shows in the host's view of the lease.
pub fn force_election(host: &impl HomeLeaseHost, is_forced: bool) {
    host.report(|view| view.obstacle = None);
    host.voter(|voter| voter.is_forced = is_forced);
    host.wake();
}

/// Never returns.
pub async fn maintain_lease(host: &impl HomeLeaseHost) {
    let mut memory = KeeperState::default();
    loop {
        let is_at_rest = run_step(host, &mut memory).await;
        let period = host.pace().period / if is_at_rest { 1 } else { 4 };
        let promised = host.voter(|voter| voter.free_at().since(host.now()));
        let promised = promised.filter(|it| !it.is_zero());
        host.rest(promised.map_or(period, |it| it.min(period)))
            .await;
    }
}

/// Returns whether the next turn can wait for a whole period.
async fn run_step(host: &impl HomeLeaseHost, memory: &mut KeeperState) -> bool {
    let me = host.me();
    let take = |voter: &mut super::Voter| {
        (
            voter.vote(),
            voter.is_free(host.now()),
            voter.summons.take(),
            voter.successor.take(),
        )
    };
    let Some((vote, is_free, summons, successor)) = host.voter(take) else {
        return true;
    };
    let is_own = vote.home == Some(me);
    if !is_own && !is_free {
        memory.named = vote.home;
    }
    depose_if_sick(host, vote, memory).await;
    let lease = host.describe(memory.named).await;
    // This node has voted while its server didn't answer. Close the server's earlier term, or the others would keep renewing it.
    if let Some(earlier) = lease.filter(|it| it.term < vote.term && it.phase != Phase::Closed) {
        host.enter(earlier.term, Phase::Closed, None).await;
    }
    if let Some(lease) =
        lease.filter(|it| is_own && it.term == vote.term && it.phase != Phase::Closed)
    {
        memory.eligible_since = None;
        host.voter(|voter| voter.is_forced = false);
        let outcome = serve_term(host, lease, successor, memory).await;
        report_obstacle(host, outcome);
        return true;
    }
    if is_own || is_free {
        host.report(|view| view.home = None);
    }
    let outcome = match summons {
        Some((released, is_pinned)) => {
            let term = released.term.max(vote.term) + 1;
            let outcome = stand_for_election(host, term, Occasion::Released(released)).await;
            host.voter(|voter| voter.stored.is_pinned = is_pinned && outcome.is_ok());
            Some(outcome)
        }
        None if is_free => {
            memory.named = None;
            seek_election(host, memory).await
        }
        None => {
            memory.eligible_since = None;
            host.report(|view| view.obstacle = view.obstacle.filter(|_| view.home.is_none()));
            return true;
        }
    };
    if outcome == Some(Ok(())) {
        host.wake();
    }
    report_obstacle(host, outcome);
    // Without a majority nothing happens soon.
    outcome.is_some_and(|outcome| outcome.is_err())
}

/// Lets the lease of a sick home expire, if the others can elect a successor without it. That of a silent one expires anyway.
async fn depose_if_sick(host: &impl HomeLeaseHost, vote: Vote, memory: &mut KeeperState) {
    let before = memory.slow_since.take();
    let Some(home) = vote.home.filter(|it| *it != host.me()) else {
        return;
    };
    let health = host.health(home);
    if health.keeps_up() || !health.is_reachable() {
        return;
    }
    // A home that still commits gets time to hand over by itself, because a hand-over pauses the writes for less time than an election.
    let first = before.filter(|(it, _)| *it == home);
    let (_, since) = *memory
        .slow_since
        .insert(first.unwrap_or((home, host.now())));
    if health.commits() && host.now().since(since) < UNABLE_MAX {
        return;
    }
    let polled = Answers::gather_answers(host, HomeRequest::Poll).await;
    if polled.can_elect_without(home) {
        host.voter(|voter| {
            if voter.vote() == vote {
                voter.deposes_until = host.now().plus(host.pace().length * 2);
            }
        });
    }
}

fn report_obstacle(host: &impl HomeLeaseHost, outcome: Option<Result<(), Obstacle>>) {
    if let Some(outcome) = outcome {
        host.report(|view| view.obstacle = outcome.err());
    }
}

/// Backs the member that says it is the home. Returns whether there is one that this node didn't back yet.
fn follow_home(host: &impl HomeLeaseHost, polled: &Answers) -> bool {
    // After a change of `[writes]`, a term without a majority may date from before the change, so this node doesn't back it.
    let has_changed = host.voter(|voter| voter.changed_in().is_some()) != Some(false);
    let homes = polled
        .of
        .iter()
        .filter(|(node, answer)| answer.is_home && **node != host.me())
        .filter(|(_, answer)| !(has_changed && answer.lacks_majority));
    let Some((home, answer)) = homes.max_by_key(|(_, answer)| answer.term) else {
        return false;
    };
    let vote = Vote {
        term: answer.term,
        home: Some(*home),
    };
    let cast = |voter: &mut super::Voter| {
        voter.vote() != vote
            && voter.cast_vote(
                (vote, answer.electorate),
                true,
                host.now(),
                host.pace().length,
            )
    };
    host.voter(cast) == Some(true)
}

/// This node backs nobody. Returns `None` while it leaves the election to another one.
async fn seek_election(
    host: &impl HomeLeaseHost,
    memory: &mut KeeperState,
) -> Option<Result<(), Obstacle>> {
    let polled = Answers::gather_answers(host, HomeRequest::Poll).await;
    let since = memory.eligible_since.take();
    let is_forced = host.voter(|voter| std::mem::take(&mut voter.is_forced)) == Some(true);
    if follow_home(host, &polled) {
        return Some(Ok(()));
    }
    if is_forced {
        return Some(take_by_force(host, polled).await);
    }
    let polled = if host.is_witness(host.me()) {
        polled
    } else {
        polled.with_electorate(host.electorate_of(host.me()))
    };
    if let Err(obstacle) =
        polled.require_majority(|answer| answer.granted && answer.positions.is_some())
    {
        // The others' promises may end a moment later than this node's.
        let answering = polled.require_majority(|answer| answer.positions.is_some());
        return answering.is_err().then_some(Err(obstacle));
    }
    if let Err(obstacle) = polled.require_all_after_change(host, |it| polled.fenced(it).is_some()) {
        return Some(Err(obstacle));
    }
    if host.is_witness(host.me()) {
        return None;
    }
    let is_lost = |author: NodeId| {
        polled
            .of
            .get(&author)
            .is_none_or(|answer| answer.positions.is_none())
    };
    let alone = polled
        .floor()
        .filter(|floor| floor.is_alone() && polled.voters.contains(&floor.author));
    if let Some(author) = alone
        .map(|floor| floor.author)
        .filter(|author| *author != host.me() && is_lost(*author))
    {
        return Some(Err(Obstacle::Alone(author)));
    }
    let Some(index) = polled
        .candidates()
        .iter()
        .position(|node| *node == host.me())
    else {
        return Some(Err(Obstacle::Unable(host.me())));
    };
    // Each candidate leaves those before it time for an attempt, and one that has failed lets the others try.
    let since = since.unwrap_or_else(|| host.now());
    let turns = u32::try_from(index).unwrap_or(u32::MAX);
    if host.now().since(since) < host.pace().length.saturating_mul(turns) / 2 {
        memory.eligible_since = Some(since);
        return None;
    }
    let outcome = stand_for_election(host, polled.highest_term() + 1, Occasion::Vacancy).await;
    if outcome.is_err() {
        let pause = host.pace().length.saturating_mul(turns + 2) / 2;
        report_obstacle(host, Some(outcome));
        host.voter(|voter| {
            voter.release(Vote {
                term: polled.highest_term() + 1,
                home: Some(host.me()),
            })
        });
        host.sleep(pause).await;
    }
    Some(outcome)
}

async fn take_by_force(host: &impl HomeLeaseHost, mut polled: Answers) -> Result<(), Obstacle> {
    let me = host.me();
    polled.overrule(host.electorate_of(me));
    polled.require_majority(|answer| answer.positions.is_some())?;
    if !polled.candidates().contains(&me) {
        return Err(Obstacle::Unable(me));
    }
    // Two nodes that are forced on both sides of a partition get different terms.
    let rank = polled.voters.iter().filter(|it| **it < me).count() as u64;
    let term = polled.highest_term() + FORCED_LEAP + rank;
    stand_for_election(host, term, Occasion::Forced).await
}

/// This node's server has the term of its vote. Returns `None` if nothing was tried.
async fn serve_term(
    host: &impl HomeLeaseHost,
    lease: ServerLease,
    successor: Option<NodeId>,
    memory: &mut KeeperState,
) -> Option<Result<(), Obstacle>> {
    let (me, now) = (host.me(), host.now());
    if lease.phase != Phase::Open {
        // An earlier run of the agent has left it so.
        host.enter(lease.term, Phase::Closed, None).await;
        return None;
    }
    host.voter(|voter| voter.note_open(lease.term));
    memory.named = lease.has_majority.then_some(me);
    host.report(|view| view.home = memory.named);
    let readiness = host.readiness();
    memory.unable_since = memory
        .unable_since
        .or(Some(now))
        .filter(|_| readiness != Readiness::Able);
    let retires = readiness == Readiness::Retiring
        || memory
            .unable_since
            .is_some_and(|it| now.since(it) > UNABLE_MAX);
    let is_due = memory
        .polled
        .is_none_or(|polled| now.since(polled) >= host.pace().length);
    if !(is_due || retires || successor.is_some() || !lease.has_majority) {
        return None;
    }
    memory.polled = Some(now);
    let polled = Answers::gather_answers(host, HomeRequest::Poll).await;
    if follow_home(host, &polled) {
        return Some(Ok(()));
    }
    if let Err(obstacle) = polled.require_majority(|answer| answer.positions.is_some()) {
        let matters = successor.is_some() || !lease.has_majority || polled.other_mode.is_some();
        return Some(if matters { Err(obstacle) } else { Ok(()) });
    }
    floor::spread_floor(host, &polled).await;
    if let Err(obstacle) = polled.require_all_after_change(host, |it| polled.fenced(it).is_some()) {
        // No election would succeed now, so this node keeps its term.
        return Some(Err(obstacle));
    }
    let changes = |it: &HomeResponse| it.changed_in.is_some_and(|term| term >= lease.term);
    let stored = host.voter(|voter| voter.stored().clone())?;
    let next = match (successor, retires) {
        (Some(_), _) => successor,
        (None, true) => polled.successor_of(me),
        (None, false) if stored.is_pinned || !lease.has_majority => None,
        (None, false) => successor_in_own_site(host, &polled).await,
    };
    let electorate = host.electorate_of(me);
    let has_other_electorate = electorate != stored.electorate
        && polled
            .with_electorate(electorate)
            .require_majority(|answer| answer.positions.is_some())
            .is_ok();
    let handed = match next {
        Some(next) => {
            let is_pinned = successor.is_some();
            hand_over(
                host,
                lease.term,
                (next, is_pinned),
                &polled,
                &mut memory.named,
            )
            .await
        }
        // This node replaces its term with a new one in three cases. A member has voted in a failed election, and can't renew an earlier
        // term. A member's `[writes]` has changed, which requires a fence. Or this node's choice of the electorate has changed.
        None if polled.highest_term() > lease.term
            || polled.of.values().any(changes)
            || has_other_electorate =>
        {
            close_term(host, lease.term).await?;
            // Otherwise that election may be under way, and a higher term would make it fail.
            lease.has_majority.then_some(())?;
            let released = Occasion::Released(Vote {
                term: lease.term,
                home: Some(me),
            });
            stand_for_election(host, polled.highest_term() + 1, released).await
        }
        None => Ok(()),
    };
    Some(handed)
}
