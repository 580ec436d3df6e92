//! Moves a lease on purpose: for a restart, for an operator, or back to the home's own site.

use super::PHASE_MAX;
use super::answers::Answers;
use super::election::{catch_up, positions_of};
use super::host::{HomeLeaseHost, HomeRequest, HomeResponse, Obstacle, Phase, Reply};
use crate::ids::NodeId;
use futures_util::future::{join_all, select};
use std::pin::pin;
use std::time::Duration;

/// How long the home waits for commits that had passed its check when it closed the term.
const COMMIT_MAX: Duration = Duration::from_secs(1);

/// If this node is a stand-in, returns a server of the home's own site that has caught up.
///
/// A server that needs longer than a lease to catch up is not returned, because applications would wait for its backlog. A later call tries
/// again.
pub(super) async fn successor_in_own_site(
    host: &impl HomeLeaseHost,
    polled: &Answers,
) -> Option<NodeId> {
    let me = host.me();
    let is_wanted = |it: &NodeId| host.is_preferred(*it) && !host.is_recovering(*it);
    let to = polled.candidates().into_iter().find(is_wanted);
    let to = to.filter(|_| !host.is_preferred(me))?;
    let ask = async |request| match host.request(to, request).await {
        Reply::Answered(answer) => Some(answer),
        Reply::OtherMode | Reply::Silent => None::<HomeResponse>,
    };
    let exchange = async {
        // This node first replays the successor's late commits, so that the writes after the return don't conflict with them.
        let theirs = *ask(HomeRequest::Fence).await?.positions?.get(&to)?;
        let own = || host.positions();
        catch_up(host, me, &[(to, theirs)].into(), own).await.ok()?;
        (!host.has_pending_commits().await).then_some(())?;
        let (written, _) = host.fence().await?;
        let theirs = || positions_of(host, to);
        let caught_up = catch_up(host, to, &[(me, written)].into(), theirs).await;
        (caught_up.is_ok() && ask(HomeRequest::Poll).await?.able).then_some(to)
    };
    let expiry = async {
        host.sleep(host.pace().length).await;
        None
    };
    select(pin!(exchange), pin!(expiry)).await.factor_first().0
}

/// Lets the next home apply this node's changes while writes go on. Returns when it has caught up, or stops gaining on the writes.
pub async fn await_successor_backlog(host: &impl HomeLeaseHost) -> Option<()> {
    let polled = Answers::gather_answers(host, HomeRequest::Poll).await;
    let to = polled.successor_of(host.me())?;
    let mut previous = Duration::MAX;
    loop {
        // Each round leaves the changes that were written during it.
        let (written, _) = host.fence().await?;
        let (needed, began) = ([(host.me(), written)].into(), host.now());
        let theirs = || positions_of(host, to);
        catch_up(host, to, &needed, theirs).await.ok()?;
        let elapsed = host.now().since(began);
        if elapsed <= host.pace().period || elapsed >= previous {
            return Some(());
        }
        previous = elapsed;
    }
}

/// Hands the lease over to `to`. `named` is the node that the local server's error messages name as the home, and is updated.
pub(super) async fn hand_over(
    host: &impl HomeLeaseHost,
    term: u64,
    (to, is_pinned): (NodeId, bool),
    polled: &Answers,
    named: &mut Option<NodeId>,
) -> Result<(), Obstacle> {
    if !polled.candidates().contains(&to) {
        return Err(Obstacle::Unable(to));
    }
    if let Some(author) = polled.lost_author(to) {
        return Err(Obstacle::Behind { node: to, author });
    }
    polled
        .with_electorate(host.electorate_of(to))
        .require_majority(|answer| answer.positions.is_some())?;
    let is_third = |it: &&NodeId| ![host.me(), to].contains(it) && !host.is_witness(**it);
    join_all(
        polled
            .of
            .keys()
            .filter(is_third)
            .map(|it| await_changes_of(host, *it, to)),
    )
    .await;
    match host.fence().await {
        // Writes go on while it applies its backlog.
        Some((written, _)) => {
            let theirs = || positions_of(host, to);
            catch_up(host, to, &[(host.me(), written)].into(), theirs).await?;
        }
        // A fence may need a new session, for example. The successor then proceeds as after a crash.
        None if !host.health(host.me()).keeps_up() && polled.can_elect_without(host.me()) => {}
        None => return Err(Obstacle::Unable(host.me())),
    }
    let _turned_away = host.turn_balancers_away().await;
    *named = Some(to);
    host.describe(*named).await;
    close_term(host, term)
        .await
        .ok_or(Obstacle::Unable(host.me()))?;
    host.voter(|voter| voter.wait_until(host.now().plus(host.pace().length)));
    host.request(to, HomeRequest::TakeOver { term, is_pinned })
        .await;
    Ok(())
}

/// Waits until `to` has the changes of `author`, a third member.
///
/// The election would wait for those changes too, but writes pause during the election. If `author` has just stalled, this wait lasts until
/// the probes of its server fail. The election then leaves `author` out.
async fn await_changes_of(host: &impl HomeLeaseHost, author: NodeId, to: NodeId) -> Option<()> {
    let Reply::Answered(answer) = host.request(author, HomeRequest::Fence).await else {
        return None;
    };
    let needed = [(author, *answer.positions?.get(&author)?)].into();
    let wait = || catch_up(host, to, &needed, || positions_of(host, to));
    if wait().await.is_err() && host.health(author).commits() {
        wait().await.ok()?;
    }
    Some(())
}

/// Lets the transactions end that write now. Returns when no further one can commit.
pub(super) async fn close_term(host: &impl HomeLeaseHost, term: u64) -> Option<()> {
    host.report(|view| view.home = None);
    let time_limit = host.drain_time();
    host.enter(term, Phase::Draining, Some(time_limit + PHASE_MAX))
        .await?;
    host.await_writers(time_limit).await;
    host.enter(term, Phase::Closed, None).await?;
    host.await_writers(COMMIT_MAX).await;
    Some(())
}
