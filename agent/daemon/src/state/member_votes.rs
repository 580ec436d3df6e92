//! This node's vote on who belongs to the cluster (see `pgaa_core::cluster::membership`), kept durably.

use super::context::ClusterContext;
use anyhow::Context;
use parking_lot::MutexGuard;
use pgaa_base::durable::{self, DiskMutex, DurableError};
use pgaa_base::trust::keys::{KeySet, KeySetError};
use pgaa_base::trust::{Authority, names};
use pgaa_core::cluster::membership::voter::{MemberVoterContext, Vote};
use pgaa_core::cluster::membership::{
    KeyChange, MemberBallot, MemberChange, MemberVerdict, VoteRequest, membership_voters,
};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::{LineageId, NodeId};
use pgaa_network::peer::{Refusal, SentKeys};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// This node's vote.
#[derive(Debug)]
pub struct MemberVotes {
    path: PathBuf,
    vote: DiskMutex<Vote>,
}

/// A join can't be confirmed yet.
#[derive(Debug, Error)]
#[error("the members are deciding who belongs to the cluster")]
pub struct UndecidedChange;

impl MemberVotes {
    /// Reads the vote in `state_dir`.
    pub fn open(state_dir: &Path) -> Result<MemberVotes, DurableError> {
        let path = state_dir.join("membership.json");
        let vote = durable::read_json(&path)?.unwrap_or_default();
        Ok(MemberVotes {
            path,
            vote: DiskMutex::new(vote),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vote> {
        self.vote.lock()
    }

    /// The latest ballot that this node supports.
    #[must_use]
    pub fn supported(&self, roster: &Roster) -> Option<MemberBallot> {
        self.lock().current(roster).supported
    }

    /// The change that this node has accepted, if it doesn't know the outcome.
    #[must_use]
    pub fn undecided(&self, roster: &Roster) -> Option<MemberChange> {
        self.lock().open(roster)
    }

    /// Votes. The vote is on disk before this returns.
    pub fn answer(
        &self,
        node: &ClusterContext,
        request: &VoteRequest,
        keys: Option<SentKeys>,
    ) -> Result<MemberVerdict, Refusal> {
        let wanted = request
            .change
            .as_ref()
            .and_then(|change| change.keys.as_ref());
        let store = |error: KeySetError| Refusal::new("store", &error.to_string());
        if let Some(wanted) = wanted
            && !store_sent_keys(&node.settings.paths.state_dir, wanted, keys).map_err(store)?
        {
            return Ok(MemberVerdict::Unable);
        }
        // Under this lock the lineage only grows: a vote is never taken back by an older roster.
        let mut kept = self.lock();
        let roster = node.cluster.roster();
        let roster =
            roster.ok_or_else(|| Refusal::new("not_a_member", "this node is in no cluster yet"))?;
        let around = MemberVoterContext {
            me: node.id(),
            roster: &roster,
            members: &voting_members(node, &roster),
            able: node.cluster.lifecycle().quarantined.is_none(),
        };
        let (verdict, vote) = kept.answer(request, &around);
        if vote != *kept {
            let stored = durable::write_json(&self.path, &vote);
            stored.map_err(|error| Refusal::new("store", &error.to_string()))?;
            *kept = vote;
        }
        Ok(verdict)
    }

    /// Stores that a node has joined, by `store`. The node knows the lineage up to `known_link`. Whatever this member
    /// accepts afterwards counts it.
    fn confirm_join(
        &self,
        node: &ClusterContext,
        known_link: Option<LineageId>,
        store: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let kept = self.lock();
        let roster = node
            .cluster
            .roster()
            .context("this node is in no cluster")?;
        if !kept.confirms_join(&roster, known_link) {
            return Err(UndecidedChange.into());
        }
        store()
    }
}

/// Stores a change's keys if they have come with the request. Returns whether this node has them now.
fn store_sent_keys(
    state_dir: &Path,
    wanted: &KeyChange,
    keys: Option<SentKeys>,
) -> Result<bool, KeySetError> {
    if let Some(keys) = keys
        && names::certified_key(&keys.ca_der) == Some(wanted.ca)
    {
        let set = KeySet {
            authority: Authority::from_parts(&keys.ca_key, &keys.ca_der)?,
            keyring: keys.keyring,
        };
        set.store(state_dir)?;
    }
    Ok(KeySet::load(state_dir, wanted.ca)?.is_some())
}

/// The members that vote, as far as this node knows: also those whose join it has confirmed.
#[must_use]
pub fn voting_members(node: &ClusterContext, roster: &Roster) -> BTreeSet<NodeId> {
    let (_, confirmed) = node.join_lease.holder_and_committed();
    let all = roster.everyone();
    let confirmed = confirmed.into_iter().filter(|joiner| all.contains(joiner));
    membership_voters(roster)
        .into_iter()
        .chain(confirmed)
        .collect()
}

/// Confirms a join by `store`, when the joiner knows what was decided until now.
pub async fn confirm_join(
    node: &ClusterContext,
    joiner: NodeId,
    store: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let roster = node
        .cluster
        .roster()
        .context("this node is in no cluster")?;
    let known_link = roster.lineage.last().copied();
    if known_link.is_some() {
        let record = roster.record(joiner);
        let address = record.context("its record is missing")?.endpoints.grpc;
        let offer = roster.with_records(|_| false);
        let versions = roster.versions();
        let exchanged = node.peers.exchange(joiner, address, versions, offer).await;
        exchanged.map_err(|_| UndecidedChange)?;
    }
    node.member_votes.confirm_join(node, known_link, store)
}
