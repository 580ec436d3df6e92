//! With a witness, a majority may have no copy of a commit. So the home commits alone only after a majority has stored that
//! nobody can succeed it without it: see `docs/design/home-lease.md`.

use super::election::Answers;
use super::host::{HomeLeaseHost, HomeRequest, Phase};
use super::voter::vote_of;
use crate::ids::{Lsn, NodeId};
use serde::{Deserialize, Serialize};

/// The position in this home's WAL that the next home must have, whether or not a voter has it. The greatest one
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Floor {
    /// The term in which it was set.
    pub term: u64,
    /// Rises within a term.
    pub number: u64,
    /// The home of that term.
    pub author: NodeId,
    /// The position in the home's WAL.
    pub position: Lsn,
}

impl Floor {
    /// While the home commits alone, no other node reaches the floor.
    pub(super) const ALONE: Lsn = Lsn(u64::MAX);

    /// May commits of its author return without a copy?
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.position == Floor::ALONE
    }
}

/// The local server's commits.
#[expect(async_fn_in_trait, reason = "only used with concrete types")]
pub trait Commits {
    /// Returns when every further commit waits for its copies.
    async fn require_copies(&mut self) -> Option<()>;
    /// Lets commits wait only for the nodes that confirm.
    async fn waive_copies(&mut self);
}

/// Decides whether commits wait. Nothing else may change that meanwhile.
#[derive(Debug, Default)]
pub struct FloorKeeper {
    /// The term for which a majority has stored that this node is alone.
    alone_in: Option<u64>,
}

impl FloorKeeper {
    /// One step. `lacks_copies`: the nodes that commits wait for don't confirm.
    pub async fn step(
        &mut self,
        host: &impl HomeLeaseHost,
        commits: &mut impl Commits,
        lacks_copies: bool,
    ) -> Option<()> {
        let (me, vote) = (host.me(), vote_of(host));
        let lease = host.lease().await?;
        let writes = vote.home == Some(me)
            && lease.term == vote.term
            && matches!(lease.phase, Phase::Open | Phase::Draining);
        if writes
            && lacks_copies
            && (self.alone_in == Some(vote.term)
                || lease.has_majority && store_on_majority(host, vote.term, Floor::ALONE).await)
        {
            self.alone_in = Some(vote.term);
            commits.waive_copies().await;
            return Some(());
        }
        self.alone_in = None;
        commits.require_copies().await?;
        let floor = host.voter(|voter| {
            voter.guarded_term = vote.term;
            voter.floor()
        })?;
        if writes && !lacks_copies && floor.is_some_and(|it| it.is_alone() || it.author != me) {
            let (written, _) = host
                .fence()
                .await
                .filter(|(written, _)| *written > Lsn(0))?;
            store_on_majority(host, vote.term, written).await;
        }
        Some(())
    }
}

/// Returns whether a majority has stored it.
async fn store_on_majority(host: &impl HomeLeaseHost, term: u64, position: Lsn) -> bool {
    let next = host.voter(|voter| {
        let number = voter.floor().map_or(0, |last| last.number + 1);
        let floor = Floor {
            term,
            number,
            author: host.me(),
            position,
        };
        voter.note_floor(Some(floor));
        floor
    });
    let Some(floor) = next else {
        return false;
    };
    let answers = Answers::gather_answers(host, HomeRequest::Store(floor)).await;
    answers
        .require_majority(|answer| answer.floor == Some(floor))
        .is_ok()
}

/// The home learns the greatest floor, and repeats it to voters that have missed it.
pub(super) async fn spread_floor(host: &impl HomeLeaseHost, polled: &Answers) {
    let greatest = host.voter(|voter| {
        voter.note_floor(polled.floor());
        voter.floor()
    });
    if let Some(floor) = greatest
        .flatten()
        .filter(|floor| polled.of.values().any(|answer| answer.floor < Some(*floor)))
    {
        Answers::gather_answers(host, HomeRequest::Store(floor)).await;
    }
}
