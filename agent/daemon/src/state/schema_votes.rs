//! This node's vote on who may change the schema (see `pgaa_core::schema::lease::voter`), kept durably.
//!
//! A member either helps a node to join or lets the schema change. Whoever needs both locks takes that of
//! the joiners' lease first.

use super::context::SchemaContext;
use parking_lot::Mutex;
use pgaa_base::durable::{self, DiskMutex};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::ids::{ClusterId, NodeId};
use pgaa_core::schema::lease::client::LeaseObstacle;
use pgaa_core::schema::lease::voter::{Granted, Voter, VoterContext};
use pgaa_core::schema::lease::{Denial, RequestKind, SchemaRequest, SchemaResponse, lease_voters};
use pgaa_core::time::Mono;
use pgaa_network::peer::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// This node's vote, and the state that it shares with this node's lease client.
#[derive(Debug)]
pub struct SchemaVotes {
    path: PathBuf,
    kept: DiskMutex<StoredVote>,
    /// Does the own server answer, and has every earlier lease of this node ended?
    able: AtomicBool,
    /// Members that an operator lets this node do without, and until when.
    without: Mutex<BTreeMap<NodeId, Mono>>,
    /// A description of the local sessions that use the lease.
    users: Mutex<Vec<String>>,
    /// Why a transaction of this node that waits for the lease doesn't get it.
    pub obstacle: watch::Sender<Option<LeaseObstacle>>,
    /// Wakes the lease client: another node waits for this node's lease.
    pub awaited: Notify,
    /// Wakes the lease client: another node has given the lease back, so it is worth asking at once.
    pub freed: Notify,
}

/// The vote, and of which cluster it speaks: a mesh that was restored begins with new leases.
#[derive(Debug)]
struct StoredVote {
    cluster: Option<ClusterId>,
    voter: Voter,
}

/// The stored form of the votes.
#[derive(Debug, Default, Serialize, Deserialize)]
struct VoteFile {
    cluster: Option<ClusterId>,
    granted: Granted,
}

impl SchemaVotes {
    /// Reads what was granted from `state_dir`.
    pub fn open(state_dir: &Path, now: Mono) -> Result<SchemaVotes, durable::DurableError> {
        let path = state_dir.join("schema-lease.json");
        let stored: VoteFile = durable::read_json(&path)?.unwrap_or_default();
        let kept = StoredVote {
            cluster: stored.cluster,
            voter: Voter::start(stored.granted, now),
        };
        Ok(SchemaVotes {
            path,
            kept: DiskMutex::new(kept),
            able: AtomicBool::new(false),
            without: Mutex::default(),
            users: Mutex::default(),
            obstacle: watch::channel(None).0,
            awaited: Notify::new(),
            freed: Notify::new(),
        })
    }

    /// Says whether this node can vote.
    pub fn set_able(&self, able: bool) {
        self.able.store(able, Ordering::Relaxed);
    }

    /// Runs `work` while no vote is given.
    pub fn with_voter<T>(&self, work: impl FnOnce(&mut Voter) -> T) -> T {
        work(&mut self.kept.lock().voter)
    }

    /// May a joiner have this member's help? If not, returns who may change the schema.
    pub fn admit_joiner(&self, joiner: NodeId, now: Mono) -> Result<(), NodeId> {
        let admitted = self.kept.lock().voter.admit_joiner(joiner, now);
        if admitted.is_err() {
            self.awaited.notify_one();
        }
        admitted
    }

    /// Lets this node do without a member until a time.
    pub fn allow_without(&self, member: NodeId, until: Mono) {
        self.without.lock().insert(member, until);
        self.freed.notify_one();
    }

    /// The lease's holder as this member knows it, and the remaining time.
    #[must_use]
    pub fn current_grant(&self, now: Mono) -> Option<(NodeId, Duration)> {
        self.kept.lock().voter.current_grant(now)
    }

    /// Notes who uses the lease on this node.
    pub fn set_users(&self, users: Vec<String>) {
        *self.users.lock() = users;
    }

    /// A description of the local sessions that use the lease.
    #[must_use]
    pub fn users(&self) -> Vec<String> {
        self.users.lock().clone()
    }

    fn excused_members(&self, now: Mono) -> BTreeSet<NodeId> {
        let mut without = self.without.lock();
        without.retain(|_, until| now < *until);
        without.keys().copied().collect()
    }

    /// Votes. What was granted is on disk before this returns.
    fn vote(
        &self,
        cluster: ClusterId,
        from: NodeId,
        request: &SchemaRequest,
        around: &VoterContext<'_>,
        now: Mono,
    ) -> Result<SchemaResponse, Refusal> {
        let mut kept = self.kept.lock();
        let mut next = if kept.cluster == Some(cluster) {
            kept.voter.clone()
        } else {
            Voter::start(Granted::default(), now)
        };
        let answer = next.answer(from, request, around, now);
        if next.durable() != kept.voter.durable() {
            let stored = VoteFile {
                cluster: Some(cluster),
                granted: next.durable(),
            };
            let stored = durable::write_json(&self.path, &stored);
            stored.map_err(|error| Refusal::new("store", &error.to_string()))?;
        }
        *kept = StoredVote {
            cluster: Some(cluster),
            voter: next,
        };
        Ok(answer)
    }
}

/// The members that this node does without, because its operator says so. One that answers again is
/// counted.
#[must_use]
pub fn waived_members(node: &SchemaContext) -> BTreeSet<NodeId> {
    let now = node.clocks.mono();
    let mut without = node.schema.votes.excused_members(now);
    if !without.is_empty() {
        let reach = node.cluster.reach(now);
        without.retain(|member| reach.get(member) != Some(&Reach::Up));
    }
    without
}

/// The members whose majority gives the lease, as far as this node knows: also those that it has
/// promised a joiner to count.
#[must_use]
pub fn voting_members(node: &SchemaContext) -> BTreeSet<NodeId> {
    let (_, promised) = node.join_lease.holder_and_committed();
    let known = node.cluster.with_roster(|roster| {
        let all = roster.everyone();
        let promised = promised.into_iter().filter(|joiner| all.contains(joiner));
        lease_voters(roster).into_iter().chain(promised).collect()
    });
    known.unwrap_or_default()
}

/// Answers a member, or this node itself.
pub async fn answer_request(
    node: &Arc<SchemaContext>,
    from: NodeId,
    request: &SchemaRequest,
) -> Result<SchemaResponse, Refusal> {
    let cluster = node
        .cluster
        .with_roster(|roster| roster.decree.cluster)
        .ok_or_else(|| Refusal::new("not_a_member", "this node is in no cluster yet"))?;
    // No join begins while this is held.
    let joins = match request.kind {
        RequestKind::Take | RequestKind::Keep => {
            node.join_lease.lock_unless_frozen().await.map(Some)
        }
        RequestKind::Return { .. } => Ok(None),
    };
    let around = VoterContext {
        joiner: joins.as_ref().err().copied(),
        members: &voting_members(node),
        able: node.schema.votes.able.load(Ordering::Relaxed),
    };
    let now = node.clocks.mono();
    let answer = node
        .schema
        .votes
        .vote(cluster, from, request, &around, now)?;
    if from != node.id() {
        if request.kind.ends_lease() {
            node.schema.votes.freed.notify_one();
        } else if answer.denial == Some(Denial::Held(node.id())) {
            node.schema.votes.awaited.notify_one();
        }
    }
    Ok(answer)
}
