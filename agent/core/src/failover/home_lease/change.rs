//! A change of `[writes]`: see `docs/design/mode-change.md`.
//!
//! A node whose setting has changed first runs [`close_own_term`]. If the new setting admits writes that the former setting refused, the
//! node's server enforces the former setting until [`catch_up_for_release`] has succeeded. Meanwhile the node neither votes nor renews a
//! lease.

use super::answers::Answers;
use super::election::catch_up;
use super::hand_over::close_term;
use super::host::{HomeLeaseHost, HomeRequest, Obstacle, Phase, Succession};
use super::voter::vote_of;
use crate::ids::NodeId;

/// What is needed to divide the sequences into a range for each node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The node that gives each node its ranges.
    pub divider: Option<NodeId>,
    /// The values of the members' sequences.
    pub values: Vec<String>,
    /// Do `values` cover all sequence values that were used?
    pub succession: Succession,
}

/// Returns when the local server has no term in which a transaction could commit.
pub async fn close_own_term(host: &impl HomeLeaseHost) -> Option<()> {
    let lease = host.lease().await?;
    match lease.phase {
        Phase::Closed => Some(()),
        Phase::Prepared => host.enter(lease.term, Phase::Closed, None).await.map(drop),
        Phase::Open | Phase::Draining => close_term(host, lease.term).await,
    }
}

/// Succeeds when no lease of the former setting is valid, and this node has applied all that a new home would need.
pub async fn catch_up_for_release(host: &impl HomeLeaseHost) -> Result<Release, Obstacle> {
    let (me, vote) = (host.me(), vote_of(host));
    let fences = Answers::gather_answers(host, HomeRequest::Release).await;
    fences.require_majority(|answer| answer.granted && answer.positions.is_some())?;
    fences.fenced(me).ok_or(Obstacle::Unable(me))?;
    catch_up(host, me, &fences.needed_by(me)?, || host.positions()).await?;
    let mut voters = fences.voters.iter().copied();
    let divider = voters.find(|voter| fences.has_own_position(*voter));
    Ok(Release {
        divider,
        values: fences.sequence_values(),
        succession: fences.succession(host, vote.home),
    })
}
